package consuldir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func short(n int) string { return fmt.Sprintf("%032x", n) }
func long(n int) string  { return fmt.Sprintf("%064x", n) }

func examples() map[string]string {
	return map[string]string{
		tokensFile:  `{"agent_master":"old","agent_recovery":"new","dns":"d","default":"","future":"SECRET"}`,
		keyringFile: `["X4SYOinf2pTAcAHRhpj7dA==","AAECAwQFBgcICQoLDA0ODw=="]`,
		MembersFile: "alive: x 127.0.0.9:1\nleave\nalive: me 127.0.0.1:1\nalive: a b [::1]:2\nalive: c 127.0.0.3:1\nclock: 4\nnot-alive: c\nalive: d 127.",

		"services/" + short(9):           `{"Service":{"ID":"web","Service":"web","Port":1}}`,
		"services/" + long(1):            `{"Token":"t","Service":{"ID":"web","Service":"web","SocketPath":"/s","Proxy":{"Mode":""},"Connect":{},"PeerName":""}}`,
		"services/" + long(2):            `{"Service":{"ID":"web","Service":"web","Namespace":"other"}}`,
		"services/" + long(3):            `{"Service":{"ID":"proxy","Service":"proxy","Kind":"connect-proxy"}}`,
		"services/" + long(4):            `{"Token":"SECRET`,
		"services/" + long(5) + "-1.tmp": `{"Service":{"Service":"unfinished"}}`,
		"checks/" + long(1):              `{"Check":{"CheckID":"udp","ServiceID":"web"},"ChkType":{"UDP":"127.0.0.1:1","Interval":1000000000,"ProxyHTTP":""}}`,
		"checks/" + long(2):              `{"Check":{"CheckID":"proxy","ServiceID":"proxy"},"ChkType":{"TTL":1}}`,
		"checks/" + long(3):              `{"Check":{"CheckID":"docker"},"ChkType":{"DockerContainerID":"c","ScriptArgs":["true"],"Interval":1,"DeregisterCriticalServiceAfter":1}}`,
		"checks/" + long(4):              `{"Check":{"CheckID":"script"},"ChkType":{"ScriptArgs":["true"],"Interval":1},"Source":"local"}`,
		"checks/state/" + long(1):        `{"CheckID":"docker","Status":"passing","Expires":9999999999}`,
	}
}

func read(t *testing.T, files map[string]string, o Options) (*State, error) {
	dir := t.TempDir()
	for name, text := range files {
		name = filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return Read(dir, o)
}

func TestRead(t *testing.T) {
	t.Parallel()
	s, err := read(t, examples(), Options{Node: "me", Tokens: true, Keyring: true, Scripts: true})
	if err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(s.Tokens, len(s.Keys), s.Members); got != "map[agent_recovery:new dns:d] 2 [[::1]:2]" {
		t.Errorf("tokens, keys and members: %s", got)
	}
	if web := s.Services["web"]; len(s.Services) != 1 || web.SocketPath != "/s" || web.Token != "t" {
		t.Errorf("services: %+v", s.Services)
	}
	if len(s.Checks) != 3 || s.Checks["udp"].UDP == "" || s.Checks["script"].Args == nil {
		t.Errorf("checks: %+v", s.Checks)
	}
	if c := s.Checks["docker"]; c.TTL == 0 || len(c.Args)+len(c.ScriptArgs)+len(s.Results) > 0 || c.DeregisterCriticalServiceAfter != 0 {
		t.Errorf("a Docker check can run on the host, pass, or deregister its service: %+v", c)
	}
	if len(s.Problems) != 5 || strings.Contains(fmt.Sprint(s.Problems), "SECRET") {
		t.Errorf("problems: %q", s.Problems)
	}
}

func TestSettingsLimitTheImport(t *testing.T) {
	t.Parallel()
	s, err := read(t, examples(), Options{})
	if err != nil || len(s.Tokens)+len(s.Keys) > 0 || s.Checks["script"].TTL == 0 {
		t.Errorf("%+v, %v", s, err)
	}
}

func TestUnusableFiles(t *testing.T) {
	t.Parallel()
	for _, files := range []map[string]string{
		{tokensFile: `{"agent":SECRET}`}, {keyringFile: `["SECRET"]`}, {keyringFile: `[]`}, {"services/" + short(1) + "/below": ""},
	} {
		if _, err := read(t, files, Options{Tokens: true, Keyring: true}); err == nil || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("%v: %v", files, err)
		}
	}
	if s, err := read(t, map[string]string{"services/web.json": "{}", "checks": "", "serf": ""}, Options{}); err != nil || s.Found {
		t.Errorf("an installer's files: %+v, %v", s, err)
	}
}

// FuzzFile checks that no file yields a command while script checks are disabled.
func FuzzFile(f *testing.F) {
	for _, text := range examples() {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		s := newState(Options{Tokens: true, Keyring: true})
		s.parseService(data)
		s.parseCheck(data)
		s.parseResult(data)
		s.parseTokens(data)
		s.parseKeyring(data)
		s.parseMembers(data)
		s.Screen(false)
		for _, c := range s.Checks {
			if len(c.Args)+len(c.ScriptArgs) > 0 {
				t.Fatalf("a script check: %+v", c)
			}
		}
	})
}
