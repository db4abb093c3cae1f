package rebuild

import (
	"context"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/shell"
)

// These subdirectories of a backup directory show that it is not a bare mount point.
const (
	hostsDir   = ".holdfast-hosts"   // contains an empty file from each listed host
	mountedDir = ".holdfast-mounted" // created by an admin
)

var errMaybeUnmounted = fault.New(fault.Unavailable, "the backup directory has no backups, but may not be mounted")

// kernelID returns a value that the containers of one machine share. If it is unavailable, all hosts
// appear to be on one machine.
func kernelID() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(id))
}

// checkMounted requires evidence that a directory without backups is the real destination. Each
// host leaves a file there, and only a shared file system can hold the files of several machines.
//
// Files from before a reboot look like those of another machine. However, a bootstrap needs every
// host, and the last host to write sees that all hosts run on its kernel.
func checkMounted(ctx context.Context, c config.Cluster, name, kernel string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, checkWait, blobstore.ErrNoAnswer)
	defer cancel()
	entries, err := c.Entries()
	if err != nil {
		return err
	}
	prefix := func(name string) string { return url.QueryEscape(name) + "@" }
	var files []blobstore.Object
	store, err := blobstore.At(filepath.Join(c.Backup.To, hostsDir), os.Getenv)
	if err == nil {
		err = store.Put(ctx, prefix(name)+kernel, strings.NewReader(""))
	}
	if err == nil || errors.Is(err, blobstore.ErrExists) {
		files, err = store.List(ctx)
	}
	if err != nil {
		return errMaybeUnmounted.WithHint("%s. Mount %s, and let the member's user write to it", backupplan.Reason(err), c.Backup.To)
	}
	oneMachine := true
	for _, e := range entries {
		if !slices.ContainsFunc(files, func(f blobstore.Object) bool { return strings.HasPrefix(f.Name, prefix(e.Name)) }) {
			return errMaybeUnmounted.WithHint("%s has not written to it yet. If this persists, mount the same file system at %s on every member", e.Name, c.Backup.To)
		}
		oneMachine = oneMachine && slices.ContainsFunc(files, func(f blobstore.Object) bool { return f.Name == prefix(e.Name)+kernel })
	}
	if !oneMachine {
		return nil
	}
	mark := filepath.Join(c.Backup.To, mountedDir)
	if _, err := blobstore.Stat(ctx, mark); err != nil {
		return errMaybeUnmounted.WithHint("all members run on one machine, so they cannot detect the mount. Mount %s. Then, if this is the first installation, run: mkdir %s", c.Backup.To, shell.Quote(mark))
	}
	return nil
}
