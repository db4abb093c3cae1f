package web

import (
	"net/http"
	"testing"
	"time"
)

func TestFormats(t *testing.T) {
	t.Parallel()
	o := Options{Flags: func([]string) []string { return []string{"--context", "c1"} }}
	for _, c := range [][2]string{
		{Text("größe <b>"), "größe <b>"},
		{Text("a\x00\n\xff\u202e\u200bb"), `a\x00\n\xff\u202e\u200bb`},
		{Text("👩🏽\u200d💻 می\u200cروم"), "👩🏽\u200d💻 می\u200cروم"},
		{Text("a\u200db\u200c 👩\u200d"), `a\u200db\u200c 👩\u200d`},
		{Lines("a\r\n\tb\x1b\r"), "a\n\tb\\x1b\\r"},
		{string(prose("run `rm <a>` or `<b>")), "run <code>rm &lt;a&gt;</code> or `&lt;b&gt;"},
		{link("keys", "prefix", "a&b\xff", "rev", int64(0), "n", 3, "x", nil), "keys?n=3&prefix=a%26b%FF"},
		{o.command([]string{"ctl", "get", "--", "a b"}), "holdfast ctl --context c1 get -- 'a b'"},
		{o.command([]string{"cert", "list"}), "holdfast cert list --context c1"},
		{o.command([]string{"access", "show", "--", "-x"}), "holdfast access show --context c1 -- -x"},
		{Options{}.command([]string{"consul", "kv", "get", "$x"}), "holdfast consul kv get '$x'"},
		{o.connected("holdfast read-only off"), "holdfast read-only off --context c1"},
		{o.connected("holdfast ctl alarm disarm"), "holdfast ctl --context c1 alarm disarm"},
		{o.connected("holdfast token create | ssh h cat"), "holdfast token create --context c1 | ssh h cat"},
		{o.connected("holdfast status --endpoints e"), "holdfast status --endpoints e"},
		{o.command([]string{"consul", "kv", "put", "a", "b"}), "holdfast consul kv put --context c1 a b"},
		{o.command([]string{"consul", "watch", "-type=key", "cat"}), "holdfast consul watch --context c1 -type=key cat"},
		{o.command([]string{"consul", "acl", "token", "list"}), "holdfast consul acl token list --context c1"},
		{o.connected("holdfast consul agent -dev"), "holdfast consul agent -dev"},
		{string(o.hint("run `holdfast consul kv delete a`")), "run <code>holdfast consul kv delete --context c1 a</code>"},
		{Shorten(3, "größe"), "gr…"},
		{Count(-123456), "-123,456"}, {Plural(1000, "key", "keys"), "1,000 keys"},
		{Duration(0), "0 s"}, {Duration(1250 * time.Microsecond), "1.25 ms"}, {Duration(-71 * time.Hour), "3 days"},
		{Capital("alpha (1f): full"), "alpha (1f): full"}, {Capital("etcdserver: no leader"), "etcdserver: no leader"},
		{sentence("no leader"), "No leader."}, {sentence("https://a: refused"), "https://a: refused."},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}

func TestLocation(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		zone, offset string
		want         int
	}{{"", "", 0}, {"No/Such_Zone", "330", 330 * 60}, {"../../etc/passwd", "99999", 0}} {
		l := location(http.Header{zoneHeader: {c.zone}, offsetHeader: {c.offset}})
		if _, got := time.Unix(0, 0).In(l).Zone(); got != c.want {
			t.Errorf("zone %q with offset %q is %d s east of UTC, want %d", c.zone, c.offset, got, c.want)
		}
	}
}
