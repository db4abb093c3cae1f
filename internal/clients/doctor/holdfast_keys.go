package doctor

import (
	"io/fs"
	"path/filepath"
	"strings"

	"holdfast.dev/holdfast/internal/base/contexts"
)

// hostKeys reports the unencrypted keys that members, standbys and KMS plugins keep on this host.
// userDirs are Holdfast's configuration directories of the users who may run a member.
func (holdfast) hostKeys(x *audit, userDirs []string) {
	list := func(dir string) []fs.DirEntry {
		entries, _ := x.list(dir) // keysBelow has reported an unreadable directory
		return entries
	}
	for _, dir := range userDirs {
		all := filepath.Join(dir, "contexts")
		for _, cluster := range list(all) {
			for _, set := range list(filepath.Join(all, cluster.Name())) {
				x.plainKey("holdfast-admin-key", filepath.Join(all, cluster.Name(), set.Name(), "key.pem"), "the admin key of a client context is stored unencrypted",
					change("on a member's host, run `holdfast context remove-key`; on a standby's host, run the commands that `holdfast standby status` shows; "+
						"on any other host, revoke the cert.pem next to the key with `holdfast cert revoke admin --cert FILE`, and run `holdfast context remove NAME`"))
			}
		}
	}
	home := x.onHost(filepath.Dir(contexts.ServiceDir))
	for _, e := range list(home) {
		if strings.HasPrefix(e.Name(), "standby-") {
			x.plainKey("holdfast-admin-key", filepath.Join(home, e.Name(), "key.pem"), "the admin key of a standby is stored unencrypted",
				change("delete the file once the standby has run this release, which keeps an encrypted copy; if the standby is gone, also revoke the certificate"))
		}
	}
	conf := x.onHost("/etc/holdfast")
	for _, e := range list(conf) {
		if strings.HasPrefix(e.Name(), "sealing.key.previous-") {
			x.plainKey("holdfast-previous-kek", filepath.Join(conf, e.Name()), "the previous key of the packaged service has not been deleted")
		}
	}
	x.plainKey("holdfast-host-key", x.onHost("/etc/holdfast/kms/identity.pem"), "the key of the KMS plugin is stored unencrypted")
}

// plainKey adds a finding if the key file exists.
func (x *audit) plainKey(rule, file, what string, more ...func(*Finding)) {
	if _, err := x.stat(file); err == nil {
		x.add(rule, location{file: file}, what, more...)
	}
}
