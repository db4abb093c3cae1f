package cmdutil

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/server/datadir"
)

const allowEphemeral = "allow-ephemeral"

// AddEphemeralFlag adds the flag that overrides RequireDurable.
func AddEphemeralFlag(cmd *cobra.Command) {
	cmd.Flags().Bool(allowEphemeral, false, "write the secret even to storage that is deleted with this container")
}

// Discarded names the storage of path if that is deleted with this container, and otherwise returns "".
func Discarded(path string) string {
	path, _ = filepath.Abs(path)
	p, _ := datadir.Mounts(path, path) // the caller's write reports an unusable path
	return p.Discarded
}

// RequireDurable returns an error if a flag names a new file for a key, and that file would be deleted
// with this container while the data that needs the key survives. throwaway reports whether the data
// is deleted with its container too.
func RequireDurable(cmd *cobra.Command, flag string, throwaway func() bool) error {
	path := cmd.Flags().Lookup(flag).Value.String()
	if allowed, _ := cmd.Flags().GetBool(allowEphemeral); allowed || path == "" || path == Stdout {
		return nil
	}
	storage := Discarded(path)
	if _, err := os.Lstat(path); err == nil || storage == "" || throwaway() {
		return nil
	}
	return WithHint(fmt.Errorf("--%s %s is in %s, so the secret would be lost with this container; nothing was changed", flag, path, storage),
		fmt.Sprintf("print the secret with --%s - and save it outside the container, or name a file on a persistent volume. To write the file anyway, add --%s", flag, allowEphemeral))
}

// Throwaway returns a function for RequireDurable that asks a member.
func (t *Target) Throwaway(cmd *cobra.Command) func() bool {
	return func() bool {
		s, err := api.Status.Call(cmd.Context(), t, api.None{})
		return err == nil && s.Sealing.Throwaway
	}
}
