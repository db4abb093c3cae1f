// Command holdfast is a replicated store with the etcd v3 API, service discovery with the Consul
// API, certificate authorities, and encryption at rest. Its commands are in internal/cli.
package main

import (
	"os"

	"holdfast.dev/holdfast/internal/cli"
)

// builtFrom is the source revision of a packaged binary. The linker sets it: what the go command writes by itself also depends on the tags of
// the clone, and the same revision has to give the same bits.
var builtFrom = ""

func main() { os.Exit(cli.Main(builtFrom)) }
