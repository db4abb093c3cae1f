package etcdflags

import (
	"strings"
	"testing"
)

func TestRemovedCASettingsAreRecorded(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ env, file, want string }{
		{"ETCD_CA_FILE=ca", "", "ETCD_CA_FILE"},
		{"ETCD_ETCD_CA_FILE=ca", "", "ETCD_ETCD_CA_FILE"},
		{"ETCD_PEER_CA_FILE=ca ETCD_TRUSTED_CA_FILE=ca", "", "ETCD_PEER_CA_FILE"},
		{"ETCD_CONFIG_FILE=f ETCD_CA_FILE=ca", "name: a", "ETCD_CA_FILE"},
		{"ETCD_CONFIG_FILE=f", "ca-file: ca", "ca-file"},
		{"ETCD_CONFIG_FILE=f", "client-transport-security: {ca-file: ca}", "ca-file"},
		{"ETCD_CONFIG_FILE=f", "peer-transport-security: {ca-file: ca}", "peer-ca-file"},
		{"ETCD_CONFIG_FILE=f", "peer-transport-security: {ca-file: null}", ""},
		{"ETCD_CA_FILE=ca ETCD_TRUSTED_CA_FILE=ca", "", ""},
		{"ETCD_CA_FILE= ETCD_HOST=h", "", ""},
	} {
		r, err := (&call{env: strings.Fields(c.env), file: c.file}).parse()
		if got, _, _ := strings.Cut(strings.Join(r.Config.TLS.Unenforced, " "), " "); err != nil || got != c.want {
			t.Errorf("%+v: got %q, %v", c, got, err)
		}
	}
}
