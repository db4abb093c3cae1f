package toolcmd

import (
	"strings"
	"testing"
)

func TestConsulCommandsSelectTheCluster(t *testing.T) {
	t.Parallel()
	for want, flags := range map[string][]connectionFlag{
		"-context current":                  nil,
		"-context c1 -client-cert /c":       {{"context", "c1"}, {"client-cert", "/c"}},
		"-context c1":                       {{"context", "c1"}, {"user", "u"}},
		"-http-addr https://a -ca-file /ca": {{"endpoints", "https://a,https://b"}, {"cacert", "/ca"}},
	} {
		if got := strings.Join(acceptedFlags(nil, flags...)([]string{"consul", "kv", "get"}), " "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
