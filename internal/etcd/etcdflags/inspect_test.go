package etcdflags

import (
	"strings"
	"testing"
)

// TestInspect: what an etcd of any release would take, with its place.
func TestInspect(t *testing.T) {
	t.Parallel()
	const file = "name: a\nclient-transport-security:\n  client-cert-auth: yes\n  peer-client-cert-auth: true\nlisten-peer-urls:\n- http://a:1\n- http://b:1\n"
	for _, c := range []struct {
		args, env string
		flag      string
		want      Setting
	}{
		{"--name a -name=b", "", "name", Setting{Value: "b", Arg: 2}},
		{"--client-cert-auth --name x", "", "client-cert-auth", Setting{Value: "true"}},
		{"--client-cert-auth=false", "ETCD_CLIENT_CERT_AUTH=true", "client-cert-auth", Setting{Value: "false"}},
		{"--unknown --name x", "ETCD_CERT_FILE=c", "cert-file", Setting{Value: "c", Arg: -1, Variable: "ETCD_CERT_FILE"}},
		{"--enable-v2 --ca-file c --wrong=1 x", "", "ca-file", Setting{Value: "c", Arg: 1}},
		{"--experimental-peer-skip-client-san-verification", "", "peer-skip-client-san-verification", Setting{Value: "true"}},
		{"--election-timeout never", "", "election-timeout", Setting{Value: "never"}},
		{"--config-file f --name x", "ETCD_CERT_FILE=c", "client-cert-auth", Setting{Value: "true", Arg: -1, Line: 3}},
		{"--name x", "ETCD_CONFIG_FILE=f", "listen-peer-urls", Setting{Value: "http://a:1,http://b:1", Arg: -1, Line: 6}},
		{"--config-file f --name x", "ETCD_CERT_FILE=c", "cert-file", Setting{}},
		{"--config-file f", "", "peer-client-cert-auth", Setting{}}, // that key is not of this section
	} {
		s, err := Inspect(strings.Fields(c.args), Options{Environ: strings.Fields(c.env), ReadFile: func(string) ([]byte, error) { return []byte(file), nil }})
		if err != nil || s.Set[c.flag] != c.want {
			t.Errorf("%s, %s: --%s is %+v, %v; expected %+v", c.args, c.env, c.flag, s.Set[c.flag], err, c.want)
		}
	}
}
