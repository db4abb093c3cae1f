package failover

import (
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// TestEarlierReleasesReadTheSameFacts freezes the sentences that released versions search for. Their
// conditions are repeated here with literals, which must never change.
func TestEarlierReleasesReadTheSameFacts(t *testing.T) {
	t.Parallel()
	const other, name = "00000000000000ab", "https://c:2379 (cluster 00000000000000ab)"
	former := func(f RemoteCluster) successionRow {
		f.Cluster, f.Endpoints = 0xab, []string{"https://a:2379"}
		row := successionRow{Formers: []RemoteCluster{f}}
		row.lose(f)
		return row
	}
	for scenario, c := range map[string]struct {
		row               successionRow
		fencing, writable bool
	}{
		"no failover":          {},
		"unreachable":          {row: former(RemoteCluster{}), fencing: true},
		"refused":              {row: former(RemoteCluster{Refusal: "permission denied"}), fencing: true},
		"abandoned":            {row: former(RemoteCluster{Refusal: "the failover to this cluster was abandoned"})},
		"dismissed":            {row: former(RemoteCluster{Dismissed: true})},
		"second successor":     {row: former(RemoteCluster{Rival: name}), fencing: true, writable: true},
		"writable relative":    {row: successionRow{Relatives: []relative{{Cluster: 1, Writable: name}}}, writable: true},
		"read-only relative":   {row: successionRow{Relatives: []relative{{Cluster: 0xab}}}},
		"writes that are lost": {row: successionRow{Lost: []lostCluster{{Cluster: 0xab}}}},
	} {
		s := &admintypes.Status{Failover: new(admintypes.StatusFailover)}
		c.row.assessRelatives(s)
		c.row.assessFormers(s)
		c.row.assessLosses(s)
		check := func(reader string, fencing, writable bool) {
			if fencing != c.fencing || writable != c.writable {
				t.Errorf("%s: %s finds fencing %t and writable %t, want %t and %t", scenario, reader, fencing, writable, c.fencing, c.writable)
			}
		}
		check("an earlier release", slices.ContainsFunc(s.Needs, func(n admintypes.StatusNeed) bool {
			return n.Reason == "former-cluster" && !strings.Contains(n.What, "the failover to this cluster was abandoned")
		}), slices.ContainsFunc(s.Needs, func(n admintypes.StatusNeed) bool {
			return n.Reason != "writes-lost" && strings.Contains(n.What, other)
		}))
		for reader, status := range map[string]*admintypes.Status{
			"this release, from the fields,":    {Failover: s.Failover},
			"this release, from the sentences,": {Needs: s.Needs},
		} {
			facts := factsOf(status)
			check(reader, facts.Fencing, slices.Contains(facts.Writable, other))
		}
	}
}
