package consulconf

import (
	"strings"
	"testing"
)

func TestConsole(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ flags, keys, path, warning string }{
		{},
		{keys: `"ui": false`},
		{keys: `"ui_config": {"enabled": false}`},
		{keys: `"ui_config": {"content_path": "/v1/"}`},
		{keys: `"ui": true, "ui_config": {"enabled": false}`},
		{keys: `"ui": true`, path: "/ui/"},
		{keys: `"ui": false, "ui_config": {"enabled": true}`, path: "/ui/"},
		{keys: `"ui": true, "ui_content_path": "old"`, path: "/old/"},
		{keys: `"ui_content_path": "old", "ui_config": {"enabled": true, "content_path": "/a/b"}`, path: "/a/b/"},
		{keys: `"ui_config": {"enabled": true, "content_path": "/"}`, path: "/ui/"},
		{keys: `"ui_config": {"enabled": true, "metrics_provider": "prometheus"}`, path: "/ui/", warning: "has no effect"},
		{keys: `"ui_dir": "/srv/ui"`, warning: "the console is built in"},
		{flags: "-ui", path: "/ui/"},
		{flags: "-ui", keys: `"ui_config": {"enabled": false}`, path: "/ui/"},
		{flags: "-ui=false", keys: `"ui": true`},
		{flags: "-ui -ui-content-path consul", keys: `"ui_config": {"content_path": "/x/"}`, path: "/consul/"},
		{flags: "-ui -ui-content-path /v1/kv", path: "/ui/", warning: "belongs to the HTTP API"},
		{flags: "-ui -ui-content-path holdfast", path: "/ui/", warning: "belongs to the HTTP API"},
		{flags: "-ui -ui-content-path a/../b", path: "/ui/", warning: "may contain only"},
		{flags: "-dev", path: "/ui/", warning: "data_dir"},
		{flags: "-dev", keys: `"ui_config": {"enabled": false}`, warning: "data_dir"},
	} {
		r, err := parse(t, strings.Fields(c.flags), minimal, "{"+c.keys+"}")
		if err != nil {
			t.Errorf("%s %s: %v", c.flags, c.keys, err)
			continue
		}
		got, said := r.Config.Consul.Console, strings.Join(r.Warnings, "\n")
		if got != c.path || !strings.Contains(said, c.warning) || c.warning == "" && said != "" {
			t.Errorf("%s %s: path %q and warnings %q, want %q and %q", c.flags, c.keys, got, said, c.path, c.warning)
		}
	}
}

func TestBrowserURLs(t *testing.T) {
	t.Parallel()
	r, err := parse(t, []string{"-ui-url", "HTTPS://Consul.example:443/ui/", "-ui-url=http://[::1]:8080"}, minimal)
	if want := "https://consul.example,http://[::1]:8080"; err != nil || r.Config.Consul.BrowserURLs.String() != want {
		t.Errorf("got %+v, %v; want %s", r, err, want)
	}
	for _, bad := range []string{"", "consul.example", "*", "ftp://consul.example", "http://"} {
		if _, err := parse(t, []string{"-ui-url=" + bad}, minimal); err == nil || !strings.Contains(err.Error(), "expected a URL") {
			t.Errorf("-ui-url=%s: %v", bad, err)
		}
	}
}
