package datadir

import (
	"os"
	"slices"
	"strings"
)

// mount is one line of /proc/self/mountinfo.
type mount struct {
	device string // major:minor
	root   string // the directory of the file system that is mounted
	point  string // where it is mounted
	kind   string // such as ext4
}

// mountTable lists the mounts of this process. A later mount hides an earlier one.
type mountTable []mount

// parseMounts reads the format of /proc/self/mountinfo. It skips lines that are incomplete.
func parseMounts(text string) (table mountTable) {
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace
	for line := range strings.Lines(text) {
		head, tail, ok := strings.Cut(line, " - ")
		if f := strings.Split(head, " "); ok && len(f) >= 5 {
			kind, _, _ := strings.Cut(tail, " ")
			table = append(table, mount{device: f[2], root: unescape(f[3]), point: unescape(f[4]), kind: kind})
		}
	}
	return table
}

// below reports whether the clean, absolute path is dir or inside it.
func below(dir, path string) bool {
	return path == dir || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}

// of returns the mount that contains path; the zero mount if the table has none, as after chroot.
func (t mountTable) of(path string) (found mount) {
	for _, m := range t {
		if below(m.point, path) && len(m.point) >= len(found.point) {
			found = m
		}
	}
	return found
}

// signs are the evidence, apart from its mounts, that this process runs in a container whose root
// file system is deleted with it. System containers (LXC, systemd-nspawn) keep theirs.
type signs struct {
	runtime bool // a container runtime has started this process
	marker  bool // a runtime's marker file exists, which an image of a container also contains
}

func containerSigns() signs {
	exists := func(name string) bool { _, err := os.Lstat(name); return err == nil }
	return signs{
		runtime: os.Getpid() == 1 || slices.Contains([]string{"docker", "podman", "oci", "crio"}, os.Getenv("container")),
		marker:  exists("/.dockerenv") || exists("/run/.containerenv") || os.Getenv("KUBERNETES_SERVICE_HOST") != "",
	}
}

// inContainer reports whether the root file system is that of a container.
func (t mountTable) inContainer(s signs) bool {
	root := t.of("/")
	// A virtual machine that was made from an image has the marker too, but a disk of its own.
	ownDisk := root.root == "/" && (root.kind == "ext4" || root.kind == "xfs")
	kubelet := t.of("/dev/termination-log").point == "/dev/termination-log"
	stored := slices.ContainsFunc([]string{"/vfs/dir/", "/btrfs/subvolumes/", "/io.containerd."}, func(dir string) bool {
		return strings.Contains(root.root, dir)
	})
	return s.runtime || kubelet || stored || s.marker && !ownDisk
}

// losesKeys reports whether the directory keys is deleted with a container, and data is not.
// Devices cannot tell: with the vfs driver, the root and the volumes are directories of one disk.
func (t mountTable) losesKeys(data, keys string, s signs) bool {
	root := t.of("/")
	inRoot := func(path string) bool { // also through a bind mount, such as systemd's ReadWritePaths
		m := t.of(path)
		return m == root || m.device == root.device && below(root.root, m.root)
	}
	return t.inContainer(s) && inRoot(keys) && !inRoot(data)
}
