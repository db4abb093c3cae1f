package datadir

import (
	"os"
	"slices"
	"strings"
)

// mount is one line of /proc/self/mountinfo.
type mount struct {
	device string // major:minor
	root   string // root of the mount within its file system
	point  string // mount point
	kind   string // file system type, such as ext4
}

// mountTable lists the mounts of this process. A later mount hides an earlier mount.
type mountTable []mount

// parseMounts parses the contents of /proc/self/mountinfo, skipping incomplete lines.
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

// of returns the mount that contains path. The method returns the zero mount if there is none, as
// can happen in a chroot.
func (t mountTable) of(path string) (found mount) {
	for _, m := range t {
		if below(m.point, path) && len(m.point) >= len(found.point) {
			found = m
		}
	}
	return found
}

// containerEvidence is the evidence, other than its mounts, that this process runs in a container
// with an ephemeral root file system. System containers (LXC, systemd-nspawn) have a persistent
// root.
type containerEvidence struct {
	runtime bool // this process was started by a container runtime
	marker  bool // a runtime's marker file exists; it can also be left in an image
}

func findContainerEvidence() containerEvidence {
	exists := func(name string) bool { _, err := os.Lstat(name); return err == nil }
	return containerEvidence{
		runtime: os.Getpid() == 1 || slices.Contains([]string{"docker", "podman", "oci", "crio"}, os.Getenv("container")),
		marker:  exists("/.dockerenv") || exists("/run/.containerenv") || os.Getenv("KUBERNETES_SERVICE_HOST") != "",
	}
}

// inContainer reports whether the root file system belongs to a container.
func (t mountTable) inContainer(s containerEvidence) bool {
	root := t.of("/")
	// A virtual machine built from a container image has the marker too, but it has its own disk.
	ownDisk := root.root == "/" && (root.kind == "ext4" || root.kind == "xfs")
	kubelet := t.of("/dev/termination-log").point == "/dev/termination-log"
	stored := slices.ContainsFunc([]string{"/vfs/dir/", "/btrfs/subvolumes/", "/io.containerd."}, func(dir string) bool {
		return strings.Contains(root.root, dir)
	})
	return s.runtime || kubelet || stored || s.marker && !ownDisk
}

// losesKeys reports whether the keys directory would be deleted with the container while the data
// directory survives. Device numbers are not enough to tell, because the vfs storage driver keeps
// the root and the volumes on the same disk.
func (t mountTable) losesKeys(data, keys string, s containerEvidence) bool {
	root := t.of("/")
	inRoot := func(path string) bool { // includes bind mounts, such as systemd's ReadWritePaths
		m := t.of(path)
		return m == root || m.device == root.device && below(root.root, m.root)
	}
	return t.inContainer(s) && inRoot(keys) && !inRoot(data)
}
