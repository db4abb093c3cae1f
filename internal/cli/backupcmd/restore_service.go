package backupcmd

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/cli/clustercmd"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/server/service"
)

// serviceRestore is a restore for holdfast.service.
type serviceRestore struct {
	unit *clustercmd.Service
	*clustercmd.Replacement
	sealing admintypes.Sealing // reported by the started member
}

// finish starts the service on the restored data, waits until it serves the restored cluster, and
// prints the report.
func (s *serviceRestore) finish(cmd *cobra.Command, r *rebuild.Restored, how restoreFlags) error {
	err := s.Commit(cmd.Context(), service.Once{}, s.unit.Serves(func(status *admintypes.Status) error {
		if status.Cluster != admintypes.HexID(r.Cluster) {
			return fmt.Errorf("cluster %s responded instead of the restored cluster", status.Cluster)
		}
		s.sealing = status.Sealing
		return nil
	}))
	if err != nil {
		return err
	}
	return how.report(cmd, s.unit.Config, r, s.printStarted)
}

func (s *serviceRestore) printStarted(w io.Writer, _ *config.Config) error {
	fmt.Fprintf(w, "\n%s is running the restored cluster\n", service.Name)
	clustercmd.PrintSealing(w, s.sealing)
	s.PrintPrevious(w)
	_, err := fmt.Fprint(w, clustercmd.AddMembersHint)
	return err
}

// refuseUnusableRestore returns an error if the service could not open the restored data. The data
// is unusable if the restore writes to the data directory of unit with the default KEK instead of
// the unit's credential. unit may be nil.
func refuseUnusableRestore(c, unit *config.Config) error {
	if c.Seal.KEK != "" || !clustercmd.IsServiceDir(c.DataDir, unit) {
		return nil
	}
	return cmdutil.WithHint(errors.New(c.DataDir+" is the data directory of "+service.Name+", which cannot open data restored with a different key encryption key (KEK)"),
		"as root, repeat the command with --service instead of --data-dir")
}
