package backup

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// A systemd unit has its own view of the file system. A directory that an admin sees in a shell may
// be read-only or hidden inside the unit, or may be replaced by a private directory that systemd
// deletes when the unit stops.

var (
	errLostAtStop = fault.New(fault.Invalid, "backups in this directory would be lost")
	errSandboxed  = fault.New(fault.Invalid, "the service cannot write to this directory")
)

// mount is a line of /proc/self/mountinfo.
type mount struct {
	root     string // root of the mount within its file system
	point    string
	kind     string
	readOnly bool
}

// sandbox is the mount table of a process that runs as a systemd service. It is empty for other
// processes.
type sandbox []mount

// ownSandbox returns the sandbox of this process.
func ownSandbox() sandbox {
	// Child processes inherit these variables, so check the process IDs too. systemd sets
	// SYSTEMD_EXEC_PID only since version 248.
	if os.Getenv("SYSTEMD_EXEC_PID") != strconv.Itoa(os.Getpid()) && (os.Getenv("INVOCATION_ID") == "" || os.Getppid() != 1) {
		return nil
	}
	text, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil // the probe still detects a directory that is not writable
	}
	return sandboxOf(string(text))
}

func sandboxOf(mountinfo string) sandbox {
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
	var s sandbox
	for line := range strings.Lines(mountinfo) {
		before, after, _ := strings.Cut(line, " - ")
		fields, system := strings.Fields(before), strings.Fields(after)
		if len(fields) < 6 || len(system) == 0 {
			continue
		}
		s = append(s, mount{
			root: fields[3], point: unescape.Replace(fields[4]), kind: system[0],
			readOnly: slices.Contains(strings.Split(fields[5], ","), "ro"),
		})
	}
	return s
}

// mountOf returns the mount that contains the absolute path dir.
func (s sandbox) mountOf(dir string) (found mount) {
	for _, m := range s {
		if strings.HasPrefix(dir+"/", strings.TrimSuffix(m.point, "/")+"/") && len(m.point) >= len(found.point) {
			found = m
		}
	}
	return found
}

const chooseDirectoryHint = "choose a directory on a mounted disk or network share, such as /mnt/backups, or s3://BUCKET/PREFIX"

// refusePrivate returns an error if dir exists only for the current run of the service.
func (s sandbox) refusePrivate(dir string) error {
	if m := s.mountOf(dir); strings.Contains(m.root, "/systemd-private-") {
		return errLostAtStop.WithHint("the service has a private %s (PrivateTmp=), which is hidden from other programs and deleted when the service stops; %s", m.point, chooseDirectoryHint)
	}
	return nil
}

// refuse returns an error if the service cannot store files durably in dir. dir must not contain
// symbolic links.
func (s sandbox) refuse(dir string) error {
	if err := s.refusePrivate(dir); err != nil {
		return err
	}
	switch m := s.mountOf(dir); {
	case strings.Contains(m.root, "/systemd/inaccessible/"):
		return errSandboxed.WithHint("the unit hides %s from the service (ProtectHome= or InaccessiblePaths=); %s", m.point, chooseDirectoryHint)
	case m.kind == "tmpfs", m.kind == "ramfs", m.kind == "devtmpfs":
		return errLostAtStop.WithHint("the service sees %s as an in-memory file system; %s", m.point, chooseDirectoryHint)
	case m.readOnly:
		return errSandboxed.WithHint("%[1]q is read-only for the service (ProtectSystem=). On every member and standby, create it with `install -d -o holdfast -m 0700 %[1]q`, "+
			"add ReadWritePaths=%[1]q to [Service] with `systemctl edit holdfast`, and run `systemctl restart holdfast`", dir)
	}
	return nil
}

// checkDirectory returns an error if the destination of a new schedule is a directory in which the
// member cannot store files durably.
func checkDirectory(ctx context.Context, destination, dataDir string, s sandbox) error {
	if blobstore.IsURL(destination) {
		return nil
	}
	dir, err := filepath.Abs(destination)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, probeWait)
	defer cancel()
	resolved := make(chan string, 1)
	go func() { resolved <- userfile.WithoutLinks(dir) }() // this blocks if the server of a network share is down
	select {
	case dir := <-resolved:
		return cmp.Or(refuseInside(dir, dataDir), s.refuse(dir))
	case <-ctx.Done():
		return blobstore.ErrNoAnswer
	}
}

// refuseInside returns an error if dir is inside the data directory. dir must not contain symbolic
// links.
func refuseInside(dir, dataDir string) error {
	if dataDir == "" {
		return nil
	}
	data, err := filepath.Abs(dataDir)
	if err != nil {
		return err
	}
	if below, err := filepath.Rel(userfile.WithoutLinks(data), dir); err == nil && filepath.IsLocal(below) {
		return errLostAtStop.WithHint("the destination is inside the member's data directory %q, which is emptied or replaced before a restore; %s", data, chooseDirectoryHint)
	}
	return nil
}

// openDestination is like blobstore.At, but rejects a private temporary directory. A schedule can
// refer to such a directory if it was accepted by an older release or by a member that does not run
// under systemd.
func openDestination(destination string, getenv func(string) string) (blobstore.Store, error) {
	if filepath.IsAbs(destination) {
		if err := ownSandbox().refusePrivate(filepath.Clean(destination)); err != nil {
			return nil, err
		}
	}
	return blobstore.At(destination, getenv)
}
