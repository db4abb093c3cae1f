package datadir

import (
	"os"
	"regexp"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/mounts"
)

// mountTable classifies the mounts of a container.
type mountTable mounts.Table

func (t mountTable) of(path string) mounts.Mount { return mounts.Table(t).Of(path) }

// containerEvidence is the evidence, other than its mounts, that this process runs in a container
// with an ephemeral root file system. System containers (LXC, systemd-nspawn) have a persistent
// root.
type containerEvidence struct {
	runtime bool // this process was started by a container runtime
	marker  bool // a runtime's marker file exists; it can also be left in an image
	pod     bool // the kubelet has set its variables
}

func findContainerEvidence() containerEvidence {
	exists := func(name string) bool { _, err := os.Lstat(name); return err == nil }
	return containerEvidence{
		runtime: os.Getpid() == 1 || slices.Contains([]string{"docker", "podman", "oci", "crio"}, os.Getenv("container")),
		marker:  exists("/.dockerenv") || exists("/run/.containerenv"),
		pod:     os.Getenv("KUBERNETES_SERVICE_HOST") != "",
	}
}

// inContainer reports whether the root file system belongs to a container.
func (t mountTable) inContainer(s containerEvidence) bool {
	root := t.of("/")
	// A virtual machine built from a container image has the marker too, but it has its own disk.
	ownDisk := root.Root == "/" && (root.Kind == "ext4" || root.Kind == "xfs")
	stored := slices.ContainsFunc([]string{"/vfs/dir/", "/btrfs/subvolumes/", "/io.containerd."}, func(dir string) bool {
		return strings.Contains(root.Root, dir)
	})
	// An anonymous volume at the image's path reveals a container that has an init and no marker.
	declared := anonymousRoot.MatchString(t.of(imageVolume).Root)
	return len(t) > 0 && (s.runtime || declared || t.hasKubeletMounts() || stored || (s.marker || s.pod) && !ownDisk)
}

func (t mountTable) hasKubeletMounts() bool {
	return t.of("/dev/termination-log").Point == "/dev/termination-log" || strings.HasSuffix(t.of("/etc/hosts").Root, "/etc-hosts")
}

// lifetime orders the kinds of storage in a container by how long their files last.
type lifetime int

const (
	containerRoot lifetime = iota
	anonymousVolume
	emptyDir
	persistent
)

func (l lifetime) String() string {
	return [...]string{"the container's root file system", "an anonymous volume", "an emptyDir volume", "a persistent volume"}[l]
}

// anonymousRoot matches the directory of a volume that a runtime created for one container. Only the
// end of the path is known, because a runtime's state can be anywhere, also on a disk of its own.
var anonymousRoot = regexp.MustCompile(`/[0-9a-f]{64}/(` +
	`_data|` + // Docker, Podman and nerdctl
	`volumes/[0-9a-f]{64}|` + // containerd's CRI plugin
	`userdata/mounts/[^/]+` + // CRI-O with image_volumes = "bind"
	`)$`)

// lifetimeOf classifies a mount of a container. Device numbers are not enough to tell, because a
// runtime can keep the root and all volumes on the same disk.
func (t mountTable) lifetimeOf(m mounts.Mount) lifetime {
	switch root := t.of("/"); {
	case m == root:
		return containerRoot
	case anonymousRoot.MatchString(m.Root):
		return anonymousVolume
	case strings.Contains(m.Root, "/kubernetes.io~empty-dir/"):
		return emptyDir
	case m.Device == root.Device && mounts.Below(root.Root, m.Root): // such as systemd's ReadWritePaths
		return containerRoot
	}
	return persistent
}

// imageVolume is the volume that the container image declares.
const imageVolume = "/var/lib/holdfast"

// place returns the fields of a Placement that describe a container.
func (t mountTable) place(dataPath, keyPath string, s containerEvidence) Placement {
	if !t.inContainer(s) {
		return Placement{}
	}
	data, key := t.of(dataPath), t.of(keyPath)
	p := Placement{Container: true, Pod: s.pod || t.hasKubeletMounts(), ReadOnly: key.ReadOnly}
	dataLasts, keyLasts := t.lifetimeOf(data), t.lifetimeOf(key)
	if dataLasts <= anonymousVolume && t.of(imageVolume).Point == imageVolume { // not in a development container
		p.DataEphemeral = dataLasts.String()
	}
	if data.Kind == "tmpfs" && data.Root == "/" { // otherwise it is a directory of the host
		if dataLasts = containerRoot; p.Pod {
			dataLasts = emptyDir
		}
	}
	if dataLasts < persistent && (dataLasts > containerRoot || p.Pod || t.of(imageVolume).Point == imageVolume) {
		p.Discarded = dataLasts.String()
	}
	switch {
	case data == key, dataLasts == containerRoot:
	case keyLasts < dataLasts, keyLasts == anonymousVolume:
		p.Ephemeral = keyLasts.String()
	case p.Pod && key.Point == imageVolume && (key.Kind == "9p" || key.Kind == "virtiofs"):
		p.Ephemeral = "the image's volume, whose origin the pod's sandbox hides" // gVisor, Kata
	}
	p.Volatile = dataLasts != containerRoot && (key.Kind == "tmpfs" || key.Kind == "ramfs") && key.Device != data.Device
	return p
}
