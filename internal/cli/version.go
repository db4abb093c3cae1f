package cli

import (
	"fmt"
	"io"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/etcd/etcdflags"
	"holdfast.dev/holdfast/internal/server/node"
)

func newVersion(revision string) *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := io.WriteString(cmd.OutOrStdout(), versionText(revision))
			return err
		},
	}
}

// versionText returns the output of `holdfast version` and `holdfast --version`.
func versionText(revision string) string {
	text := fmt.Sprintf("Holdfast %s\netcd API %s\n", node.Version, etcdflags.Version)
	if revision != "" {
		text += fmt.Sprintf("revision %s\n", revision)
	}
	return text + fmt.Sprintf("%s %s/%s\n", runtime.Version(), runtime.GOOS, runtime.GOARCH)
}

// sourceRevision is the source revision that the binary was built from; empty if that is unknown.
func sourceRevision(builtFrom string) string {
	if builtFrom != "" {
		return builtFrom
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			return s.Value
		}
	}
	return ""
}
