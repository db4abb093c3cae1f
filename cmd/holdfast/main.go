// Command holdfast is a replicated store with the etcd v3 API, service discovery with the Consul
// API, certificate authorities, and encryption at rest. Its commands are in internal/cli.
package main

import (
	"os"

	"holdfast.dev/holdfast/internal/cli"
)

// builtFrom is the source revision of a packaged binary, set by the linker. The version information
// that the go command embeds also depends on the tags in the clone, which would make builds of the
// same revision differ.
var builtFrom = ""

func main() { os.Exit(cli.Main(builtFrom)) }
