package etcdflags

import (
	"strings"
	"testing"
	"time"
)

func TestUnitsAreTheSameEverywhere(t *testing.T) {
	t.Parallel()
	var args, env []string
	file := "\ufeff"
	for name, value := range map[string]string{"quota-backend-bytes": "8GiB", "grpc-keepalive-interval": "1d", "election-timeout": "2s", "auth-token-ttl": "5m"} {
		args, env, file = append(args, "--"+name+"="+value), append(env, variable(name)+"="+value), file+name+": "+value+"\r\n"
	}
	for _, c := range []*call{{args: args}, {env: env}, {args: []string{"--config-file=x"}, file: file}} {
		r, err := c.parse()
		if err != nil {
			t.Fatal(err, c.stderr.String())
		}
		if c := r.Config; c.Limits.QuotaBytes != 8<<30 || time.Duration(c.Keepalive.Interval) != 24*time.Hour || time.Duration(c.Raft.Election) != 2*time.Second || c.Auth.TokenTTL != 300 {
			t.Errorf("%+v", c)
		}
	}
}

func TestNothingIsReinterpretedSilently(t *testing.T) {
	t.Parallel()
	for file, want := range map[string]string{
		"quota-backend-bytes: 1.5":                     "whole number of bytes",
		"max-concurrent-streams: 4294967296":           "out of range",
		"heartbeat-interval: 1500us":                   "a whole number of milliseconds",
		"election-timeout: 01750":                      "octal number for 1000",
		"watch-progress-notify-interval: 5":            "means nanoseconds",
		"data-dir: ~":                                  "means null",
		"name: a\n---\nname: b":                        "only the first YAML document",
		"name: a\n---\n]":                              "only the first YAML document",
		"---\n---\nname: b":                            "line 3: the first YAML document is empty",
		"advertise-client-urls: http://010.0.0.1:2379": "use 10.0.0.1",
	} {
		r, err := (&call{args: []string{"--config-file=x"}, file: file}).parse()
		if log := r.logged(t, err); !strings.Contains(log, want) {
			t.Errorf("%q: %s; want %q", file, log, want)
		}
	}
}
