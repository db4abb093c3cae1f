package consulconf

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func imageOptions(t *testing.T, env map[string]string) Options {
	env["CONSUL_CONFIG_DIR"] = t.TempDir()
	o := System()
	o.Image, o.Getenv = true, func(name string) string { return env[name] }
	o.DefaultHost = func() (string, bool) { return "10.0.0.1", true }
	return o
}

func TestImageAllowsPlaintextOnlyForDevelopment(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args                     string
		image, refused, insecure bool
	}{
		{args: "-server -bind 127.0.0.1 -client 0.0.0.0", image: true, refused: true},
		{args: "-dev=false -bind 127.0.0.1 -client 0.0.0.0", image: true, refused: true},
		{args: "-dev -client 0.0.0.0", refused: true},
		{args: "-dev -client 0.0.0.0", image: true, insecure: true},
		{args: "-dev", image: true},
	} {
		o := imageOptions(t, map[string]string{})
		o.Image = c.image
		r, err := Parse(strings.Fields(c.args), o)
		if errors.Is(err, ErrPlaintext) != c.refused || !c.refused && (err != nil || r.Config.Consul.AllowPlaintext != c.insecure) {
			t.Errorf("%+v: got %+v, %v", c, r, err)
		}
	}
}

func TestImageSettingsPrecedeFlags(t *testing.T) {
	t.Parallel()
	env := map[string]string{localConfig: `{"datacenter": "variable", "acl": {"enabled": true, "default_policy": "deny"}}`}
	o := imageOptions(t, env)
	file := `{"datacenter": "file", "node_name": "file", "bind_addr": "127.0.0.1"}`
	if err := os.WriteFile(filepath.Join(env["CONSUL_CONFIG_DIR"], "a.json"), []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	for args, want := range map[string]string{"": "file variable /consul/data", "-datacenter flag -data-dir /data": "file flag /data"} {
		r, err := Parse(strings.Fields(args), o)
		if err != nil {
			t.Fatal(err)
		}
		if c := r.Config; c.Name+" "+c.Consul.Datacenter+" "+c.DataDir != want || !c.Consul.ACL.Enabled {
			t.Errorf("%q: got %s, %s, %s and %+v; want %s with ACLs", args, c.Name, c.Consul.Datacenter, c.DataDir, c.Consul.ACL, want)
		}
	}
	env["CONSUL_BIND_INTERFACE"] = "absent0"
	if _, err := Parse(nil, o); err == nil || !strings.Contains(err.Error(), "CONSUL_BIND_INTERFACE=absent0") {
		t.Errorf("an unknown interface: %v", err)
	}
}
