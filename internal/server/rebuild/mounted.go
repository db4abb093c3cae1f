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

// checkMounted requires evidence that a directory without backups is the real destination. Each
// host leaves a file there, and only the shared file system can hold the files of all hosts.
func checkMounted(ctx context.Context, c config.Cluster, name string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, checkWait, blobstore.ErrNoAnswer)
	defer cancel()
	entries, err := c.Entries()
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(entries, func(e config.ListedMember) bool { return e.Host != entries[0].Host }) {
		mark := filepath.Join(c.Backup.To, mountedDir)
		if _, err := blobstore.Stat(ctx, mark); err != nil {
			return errMaybeUnmounted.WithHint("mount it. If it is mounted and this is the first installation, run: mkdir %s", shell.Quote(mark))
		}
		return nil
	}
	var files []blobstore.Object
	store, err := blobstore.At(filepath.Join(c.Backup.To, hostsDir), os.Getenv)
	if err == nil {
		err = store.Put(ctx, url.QueryEscape(name), strings.NewReader(""))
	}
	if err == nil || errors.Is(err, blobstore.ErrExists) {
		files, err = store.List(ctx)
	}
	if err != nil {
		return errMaybeUnmounted.WithHint("%s. Mount it, and let the member's user write to it", backupplan.Reason(err))
	}
	for _, e := range entries {
		if !slices.ContainsFunc(files, func(f blobstore.Object) bool { return f.Name == url.QueryEscape(e.Name) }) {
			return errMaybeUnmounted.WithHint("%s has not written to it yet. If this persists, mount the same file system at %s on every member", e.Name, c.Backup.To)
		}
	}
	return nil
}
