package consulconf

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
)

// parseDir parses a configuration directory with the given files, and one more file that makes it complete. The name "-hcl" stands for the
// flag, and localConfig for the variable.
func parseDir(t *testing.T, files map[string]string) (*Result, error) {
	t.Helper()
	dir := t.TempDir()
	args := []string{"-data-dir", "/d", "-bind", "127.0.0.1", "-config-dir", dir}
	o := options()
	o.Getenv = func(name string) string { return files[name] }
	for name, content := range files {
		switch name {
		case localConfig:
		case "-hcl":
			args = append(args, name, content)
		default:
			if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	return Parse(args, o)
}

func TestACLsNeverRunOpen(t *testing.T) {
	t.Parallel()
	const on, off = `{"acl": {"enabled": true}}`, `{"acl": {"enabled": false}}`
	for _, files := range []map[string]string{
		{"a.json": on},
		{"a.json": `{"ACL": {"Enabled": true}}`},
		{"a.json": `{"acl": [{"enabled": true}]}`},
		{"a.json": `{"acl": [{"enabled": true}, {"default_policy": "allow"}]}`},
		{"a.json": `{"acl.enabled": true}`},
		{"a.json": `{"acl": {"enabled": true}, "acl": {"tokens": {"agent": "x"}}}`},
		{"a.json": `{"acl": {"enabled": true, "enabled": null}}`},
		{"a.json": `{"acl_datacenter": "dc1", "acl_datacenter": null}`},
		{"a.json": `{"acl_datacenter": "dc1"}`},
		{"a.json": `{"acl_datacenter": ""}`},
		{"a.json": `{"acl_datacenter": "dc1", "acl": {"enabled": false}}`},
		{"a.json": `{"ACL_Datacenter": "dc1", "primary_datacenter": "dc1"}`},
		{"a.json": `{"acl_datacenter": "other", "acl_default_policy": "allow"}`},
		{"a.json": `{"acl_datacenter": "dc1", "acl": {"enabled": null}}`},
		{"a.json": `{"acl_default_policy": "deny"}`},
		{"a.json": `{"acl": {"default_policy": "Deny"}}`},
		{"a.json": `{"acl": {"default_policy": ""}, "acl_default_policy": "deny"}`},
		{"a.hcl": `acl { enabled = true }`},
		{"a.hcl": `"acl" = { "enabled" = true }`},
		{"a.hcl": "acl { enabled = true }\nacl { tokens { agent = \"x\" } }"},
		{"a.hcl": `acl_datacenter = "dc1"`},
		{"-hcl": `acl_datacenter = "dc1"`},
		{"a.json": off, "-hcl": `acl { enabled = true }`},
		{"a.json": off, "b.json": on},
		{"a.json": on, "b.json": `{"acl": {"enabled": null}}`},
		{"a.json": on, "b.json": `{"acl": {}}`},
		{"a.json": `{"acl_datacenter": "dc1"}`, "b.json": `{"acl_datacenter": ""}`},
		{".acl.json": on},
		{".acl.hcl": "acl_datacenter = \"dc1\"\nunknown_key = 1"},
		{localConfig: on},
		{localConfig: `{"acl_datacenter": "dc1"}`, "a.json": `{"acl": {"default_policy": "allow"}}`},
	} {
		if r, err := parseDir(t, files); !errors.Is(err, ErrACL) && (err != nil || !r.Config.Consul.ACL.Enabled) {
			t.Errorf("%q: %v", files, err)
		}
	}
	for _, value := range []string{`"true"`, `1`, `[true]`, `[]`, `{}`} {
		if _, err := parseDir(t, map[string]string{"a.json": `{"acl": {"enabled": ` + value + `}}`}); err == nil {
			t.Errorf("acl.enabled = %s is accepted", value)
		}
	}
}

// TestACLsOff: Consul 1.7.3 runs each of these configurations without ACLs.
func TestACLsOff(t *testing.T) {
	t.Parallel()
	const off = `{"acl": {"enabled": false}}`
	for _, c := range []struct {
		files   map[string]string
		warning string
	}{
		{map[string]string{"a.json": off}, ""},
		{map[string]string{"a.json": `{"primary_datacenter": "dc1", "acl_default_policy": "allow"}`}, ""},
		{map[string]string{"a.json": `{"acl": {"enabled": true}}`, "b.json": off}, ""},
		{map[string]string{"a.json": off, localConfig: `{"acl": {"enabled": true}}`}, ""},
		{map[string]string{"a.json": `{"acl_default_policy": "deny"}`, "-hcl": `acl { enabled = false }`}, "acl_default_policy has no effect"},
		{map[string]string{"a.hcl": `acl { enabled = false, default_policy = "deny" }`}, "acl.default_policy has no effect"},
		{map[string]string{"a.hcl": `acl { tokens { agent = "x" } }`}, ""},
		{map[string]string{"a.json": `{"acl_master_token": "x"}`}, "acl_master_token has no effect"},
		{map[string]string{".a.json": `{"server": true}`}, "hidden"},
	} {
		r, err := parseDir(t, c.files)
		if err != nil {
			t.Errorf("%q: %v", c.files, err)
		} else if said := strings.Join(r.Warnings, "\n"); !strings.Contains(said, c.warning) || c.warning == "" && said != "" || r.Config.Consul.Server {
			t.Errorf("%q: warnings %q, want %q", c.files, said, c.warning)
		}
	}
}

func TestACLKeys(t *testing.T) {
	t.Parallel()
	want := config.ConsulACL{
		Enabled: true, DefaultPolicy: "deny", DownPolicy: "deny", KeyListPolicy: true, InitialManagement: "HUSH-m",
		Tokens: map[string]string{"default": "HUSH-d", "agent": "HUSH-a", "agent_recovery": "HUSH-r"},
	}
	const current = `{"acl": {"enabled": true, "default_policy": "deny", "down_policy": "deny", "enable_key_list_policy": true,
		"tokens": {"initial_management": "HUSH-m", "default": "HUSH-d", "agent": "HUSH-a", "agent_recovery": "HUSH-r"}}}`
	for _, files := range []map[string]string{
		{"a.json": current},
		{"a.json": current, localConfig: current},
		{"a.json": current, "b.json": `{"acl_token": "HUSH-old", "acl": {"tokens": {"master": "HUSH-old", "agent_master": "HUSH-old"}}}`},
		{"a.json": `{"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_down_policy": "deny", "acl_enable_key_list_policy": true,
			"acl_master_token": "HUSH-m", "acl_token": "HUSH-d", "acl_agent_token": "HUSH-a", "acl_agent_master_token": "HUSH-r"}`},
	} {
		r, err := parseDir(t, files)
		if err != nil {
			t.Errorf("%q: %v", files, err)
		} else if got := r.Config.Consul.ACL; !reflect.DeepEqual(got, want) || strings.Contains(strings.Join(r.Warnings, " "), "HUSH") {
			t.Errorf("%q: %+v, warnings %q", files, got, r.Warnings)
		}
	}
	r, err := parseDir(t, map[string]string{"a.hcl": `acl { enabled = true, token_ttl = "1m" } service { name = "db", token = "HUSH" }`})
	if err != nil || !strings.Contains(string(r.Config.Consul.Services[0]), "HUSH") || !strings.Contains(strings.Join(r.Warnings, " "), "acl.token_ttl has no effect") {
		t.Errorf("a service with a token: %+v, %v", r, err)
	}
}

func TestACLSettingsAreNotLost(t *testing.T) {
	t.Parallel()
	const on, deny = `{"acl": {"enabled": true}}`, `{"acl": {"default_policy": "deny"}}`
	for _, files := range []map[string]string{
		{"a.json": deny},
		{"a.json": on, ".b.json": deny},
		{"a.json": on, localConfig: deny},
		{"a.json": on, localConfig: `{"acl": {"enable_key_list_policy": true}}`},
		{"a.json": on, localConfig: `{"acl": {"tokens": {"initial_management": "HUSH"}}}`},
		{"a.json": `{"acl": {"default_policy": "deny"}, "acl": {"enabled": true}}`},
		{"a.json": `{"acl": {"enabled": true, "default_policy": "allow"}, "acl_default_policy": "deny"}`},
		{"a.json": `{"acl_datacenter": "dc1", "acl": {"enabled": false}}`},
	} {
		if _, err := parseDir(t, files); !errors.Is(err, ErrACL) || strings.Contains(err.Error(), "HUSH") {
			t.Errorf("%q: %v", files, err)
		}
	}
	for _, keys := range []string{`default_policy = "Deny"`, `down_policy = "never"`, `tokens { initial_management = "anonymous" }`, `tokens { agnet = "x" }`} {
		if _, err := parseDir(t, map[string]string{"a.hcl": "acl { enabled = true\n" + keys + " }"}); err == nil {
			t.Errorf("%s is accepted", keys)
		}
	}
}
