package doctor

import (
	"path/filepath"

	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/mounts"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// dataVolume reports a data directory on this host in which Holdfast would refuse its first start,
// so that an admin learns of it while etcd or Consul still runs. The caller has found no --seal-kek.
func (x *audit) dataVolume(p *process, ref word) {
	if p.view.inside {
		return // The volumes of a container are not this host's mounts.
	}
	dir, ok := x.locate(p, ref)
	if !ok {
		return
	}
	dir, err := filepath.Abs(dir)
	key := dir + ".kek"
	if err != nil || x.regular(key) || x.regular(filepath.Join(dir, layout.Keyring)) {
		return
	}

	text, _ := x.read(mounts.File) // other systems have no such file, and run no members
	table, data := mounts.Parse(string(text)), userfile.WithoutLinks(dir)
	if table.Separates(data, userfile.WithoutLinks(key)) || table.Volume(data) != "" && !x.ownerWritesParent(dir) {
		x.add("data-volume-needs-key", ref.at, "the data directory "+ref.text+" is on a volume, so Holdfast does not start in it without --seal-kek")
	}
}

// ownerWritesParent reports whether the owner of dir, who presumably runs the member, may be able
// to create a key file beside dir.
func (x *audit) ownerWritesParent(dir string) bool {
	info, err := x.stat(dir)
	if err != nil {
		return true
	}
	parent, err := x.stat(filepath.Dir(dir))
	if err != nil {
		return true
	}

	user, group, _ := atomicfile.Owner(info)
	parentUser, parentGroup, _ := atomicfile.Owner(parent)
	mode := parent.Mode()
	return user == 0 || user == parentUser || group == parentGroup && mode&0o020 != 0 || mode&0o002 != 0
}
