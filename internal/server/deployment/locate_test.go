package deployment

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestLocate(t *testing.T) {
	t.Parallel()
	const cluster = 7
	m := state.Member{ID: 1, Name: "10.0.0.1", PeerURLs: []string{"https://10.0.0.1:2380"}}
	at := func(host string, cluster, member uint64) report {
		return report{Name: host, Cluster: cluster, Member: member, PeerURLs: []string{"https://" + host + ":9"}}
	}
	for name, test := range map[string]struct {
		list  string
		peers []report
		want  string
	}{
		"silent":                   {"10.0.0.1", nil, "https://10.0.0.1:2380"},
		"new port":                 {"10.0.0.1", []report{at("10.0.0.1", cluster, 1)}, "https://10.0.0.1:9"},
		"edited entry":             {"10.0.0.1=10.1.0.1", nil, "https://10.1.0.1:2380"},
		"renumbered":               {"10.1.0.1 10.1.0.2", []report{at("10.1.0.1", cluster, 2), at("10.1.0.2", cluster, 1)}, "https://10.1.0.2:9"},
		"swapped":                  {"10.0.0.1 10.0.0.2", []report{at("10.0.0.1", cluster, 2), at("10.0.0.2", cluster, 1)}, "https://10.0.0.2:9"},
		"clone at another entry":   {"10.0.0.1 10.0.0.4", []report{at("10.0.0.4", cluster, 1)}, "https://10.0.0.1:2380"},
		"same ID in other cluster": {"10.1.0.1", []report{at("10.1.0.1", cluster+1, 1)}, "unlisted"},
	} {
		entries, err := config.Cluster{Members: strings.Fields(test.list)}.Entries()
		testkit.Check(t, err)
		urls, ok := snapshot{entries: entries, peers: test.peers}.locate(cluster, m)
		if !ok {
			urls = []string{"unlisted"}
		}
		if got := strings.Join(urls, ","); got != test.want {
			t.Errorf("%s: got %s, want %s", name, got, test.want)
		}
	}
}
