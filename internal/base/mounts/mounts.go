// Package mounts reads the mount table of a Linux process, and finds the volume that holds a path.
//
// All paths must be absolute and clean, and must not contain symbolic links.
package mounts

import (
	"os"
	"path"
	"slices"
	"strings"
)

// File lists the mounts of the process that reads it.
const File = "/proc/self/mountinfo"

// Mount is one line of File.
type Mount struct {
	Device   string // major:minor
	Root     string // root of the mount within its file system
	Point    string // mount point
	Kind     string // file system type, such as ext4
	ReadOnly bool
}

// Table lists mounts. A later mount hides an earlier mount at the same point.
type Table []Mount

// Read returns the mounts of this process. The table is empty without /proc.
func Read() Table {
	text, _ := os.ReadFile(File)
	return Parse(string(text))
}

// Parse parses the contents of File, skipping incomplete lines.
func Parse(text string) (table Table) {
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace
	for line := range strings.Lines(text) {
		head, tail, ok := strings.Cut(line, " - ")
		if f := strings.Split(head, " "); ok && len(f) >= 6 {
			kind, _, _ := strings.Cut(tail, " ")
			table = append(table, Mount{Device: f[2], Root: unescape(f[3]), Point: unescape(f[4]), Kind: kind, ReadOnly: strings.HasPrefix(f[5], "ro")})
		}
	}
	return table
}

// Below reports whether name is dir or inside it.
func Below(dir, name string) bool {
	return name == dir || strings.HasPrefix(name, strings.TrimSuffix(dir, "/")+"/")
}

// Of returns the mount that contains name. It returns the zero Mount if there is none, as can
// happen in a chroot.
func (t Table) Of(name string) (found Mount) {
	for _, m := range t {
		if Below(m.Point, name) && len(m.Point) >= len(found.Point) {
			found = m
		}
	}
	return found
}

// Volume returns the mount point of the volume that holds name: a disk, a share, or a directory
// that is bound from elsewhere. It returns "" if name is in the root file system or in memory.
func (t Table) Volume(name string) string {
	m := slices.DeleteFunc(slices.Clone(t), t.isBoundInPlace).Of(name)
	if m.Point == "/" || m.Kind == "tmpfs" || m.Kind == "ramfs" {
		return ""
	}
	return m.Point
}

// Separates reports whether data is on a volume that does not also hold key.
func (t Table) Separates(data, key string) bool {
	volume := t.Volume(data)
	return volume != "" && volume != t.Volume(key)
}

// isBoundInPlace reports whether m shows the directory that would be at its point anyway. The
// sandbox of a systemd unit has such a mount for each ReadWritePaths= and StateDirectory=.
func (t Table) isBoundInPlace(m Mount) bool {
	return slices.ContainsFunc(t, func(above Mount) bool {
		if above.Device != m.Device || above.Point == m.Point || !Below(above.Point, m.Point) {
			return false
		}
		return m.Root == path.Join(above.Root, strings.TrimPrefix(m.Point, above.Point))
	})
}
