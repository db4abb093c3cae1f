package etcdflags

import (
	"io"
	"strings"
	"testing"
)

func TestOwnSettingsApplyBesideFile(t *testing.T) {
	t.Parallel()
	const none = "(none)"
	for _, test := range []struct{ args, env, file, kek, former string }{
		{args: "--seal-kek env:FLAG", kek: "env:FLAG"},
		{env: "ETCD_SEAL_KEK=env:VARIABLE", kek: "env:VARIABLE"},
		{args: "--seal-kek env:FLAG", env: "ETCD_SEAL_KEK=env:VARIABLE", file: "seal-kek: env:FILE", kek: "env:FLAG", former: "env:FILE"},
		{args: "--seal-kek=", file: "seal-kek: env:FILE", kek: "env:FILE", former: none},
		{args: "--seal-kek /malformed", kek: "/malformed"},
	} {
		args := strings.Fields("--config-file etcd.yaml --name ignored --keep-etcd-files " + test.args)
		r, err := Parse(args, Options{
			Environ: []string{test.env, "ETCD_AUDIT_PREFIXES=/a,/b", "ETCD_DATA_DIR=ignored"}, Stderr: io.Discard,
			ReadFile: func(string) ([]byte, error) { return []byte("name: file\n" + test.file), nil },
		})
		if err != nil {
			t.Fatalf("%+v: %v", test, err)
		}

		former := none
		if r.FormerKEK != nil {
			former = *r.FormerKEK
		}
		c := r.Config
		if c.Seal.KEK != test.kek || former != test.former {
			t.Errorf("%+v: got the key %q and the former key %q", test, c.Seal.KEK, former)
		}
		if !c.Seal.KeepEtcdFiles || len(c.Audit.Prefixes) != 2 || c.Name != "file" || c.DataDir != "file.etcd" {
			t.Errorf("%+v: want Holdfast's settings, and etcd's only from the file; got %+v", test, c)
		}
	}
}
