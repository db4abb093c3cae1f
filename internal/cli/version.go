package cli

import (
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/etcd/etcdflags"
	"holdfast.dev/holdfast/internal/server/member"
)

func newVersion(revision string) *cobra.Command {
	cmd := &cobra.Command{
		Use: "version", Short: "Print the version", Args: cobra.NoArgs,
		Example: "  holdfast version -o json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return cmdutil.PrintResult(cmd, map[string]string{
				"version": member.Version, "etcdAPI": etcdflags.Version, "revision": revision,
				"go": runtime.Version(), "platform": runtime.GOOS + "/" + runtime.GOARCH,
			}, "%s", versionText(revision))
		},
	}
	cmdutil.AddResultFlag(cmd)
	return cmd
}

// versionText returns the output of `holdfast version` and `holdfast --version`.
func versionText(revision string) string {
	text := fmt.Sprintf("Holdfast %s\netcd API %s\n", member.Version, etcdflags.Version)
	if revision != "" {
		text += fmt.Sprintf("revision %s\n", revision)
	}
	return text + fmt.Sprintf("%s %s/%s\n", runtime.Version(), runtime.GOOS, runtime.GOARCH)
}

// sourceRevision returns the source revision that the binary was built from, or "" if it is
// unknown.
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
