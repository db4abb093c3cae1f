package backupcmd

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/user"
	"path/filepath"
	"strconv"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/cli/clustercmd"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/datadir"
)

// printKeyLocation prints the location of a new data directory's KEK. Operators often restore as
// root and then transfer ownership of the directory to a service user, whose default key location
// is different.
func printKeyLocation(w io.Writer, c *config.Config) error {
	d, err := datadir.OpenExisting(c, datadir.System(slog.New(slog.DiscardHandler)))
	if err != nil {
		return err
	}
	sealing := d.Sealing()
	if err := d.Close(); err != nil {
		return err
	}
	clustercmd.PrintSealing(w, sealing)
	fmt.Fprintf(w, "the member must run as a user who has access to %s\n", sealing.Key)
	dir, err := filepath.Abs(c.DataDir)
	if err != nil {
		return err
	}
	uid, ok := cmdutil.OwnerOf(filepath.Dir(dir))
	if !ok || os.Geteuid() != 0 || uid == 0 {
		return nil
	}
	name := strconv.Itoa(uid)
	if u, err := user.LookupId(name); err == nil {
		name = u.Username
	}
	fmt.Fprintf(w, "CAUTION: you are root, and %s belongs to %s. If the member will run as that user, remove the new directory and repeat the command as that user: runuser -u %s -- holdfast …\n",
		filepath.Dir(dir), name, name)
	return nil
}
