package joining_test

import (
	"net/url"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestForceIsRefusedWhileUnverifiableMemberRuns(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		skew          time.Duration // of the survivor's clock
		rotated, move bool
	}{
		"expired certificate":             {skew: 40 * day},
		"certificate is not valid yet":    {skew: -2 * day},
		"missed CA rotation":              {rotated: true},
		"expired after a missed rotation": {rotated: true, skew: 40 * day},
		"at another member's address":     {move: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			members := inprocess.StartServers(t, 3)
			running, lost, survivor := members[0], members[1], members[2]
			survivor.Stop()
			if c.rotated {
				inprocess.Settle(members...)
				running.RotateCA(1)
			}
			lost.Stop()
			if c.move {
				running.Stop()
				running.Config.Listen.Peer = lost.Config.Listen.Peer
				running.Launch()
			}
			var clock inprocess.Clock
			clock.Advance(c.skew)
			survivor.Env.Now = clock.Now
			survivor.Config.Join, survivor.Config.Bootstrap.ForceNewCluster = "", true
			survivor.StartFails("another member of the cluster is running")
		})
	}
}

func TestForceIgnoresUnrelatedServerAtLostAddress(t *testing.T) {
	t.Parallel()
	members := inprocess.StartServers(t, 2)
	survivor, lost := members[0], members[1]
	inprocess.Put(t, survivor.Client(), "k", "v")
	lost.Stop()
	survivor.Stop()
	unrelated := inprocess.NewServer(t, lost.Config.Name)
	unrelated.Config.Listen.Peer = lost.Config.Listen.Peer
	unrelated.Start()

	survivor.Config.Bootstrap.ForceNewCluster = true
	survivor.Start()
	inprocess.WantKey(t, survivor.Client(), "k", "v")
}

func TestForceWithCertificateFiles(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	ours, other := testca.New(t, "ours"), testca.New(t, "other")
	files := func(issuer, trusted *testca.Pair) config.TLSFiles {
		peer := issuer.Issue("peer")
		return config.TLSFiles{CertFile: peer.CertFile(), KeyFile: peer.KeyFile(), ClientCertAuth: true, TrustedCAFile: trusted.CertFile()}
	}
	start := func(n int, listen ...url.URL) []*inprocess.Member {
		members := inprocess.NewEtcd(t, n, func(_ int, c *config.Config) {
			c.TLS.Peer = files(ours, ours)
			c.Listen.Peer = config.MustURLs("https://" + append(listen, c.Listen.Peer...)[0].Host)
		})
		inprocess.Start(members...)
		return members
	}
	members := start(2)
	survivor, running := members[0], members[1]
	inprocess.Put(t, survivor.Client(), "k", "v")
	survivor.Stop()
	for _, survivor.Config.TLS.Peer = range []config.TLSFiles{files(other, ours), files(ours, other)} {
		rearmForce(survivor)
		survivor.StartFails("another member of the cluster is running")
	}

	running.Stop()
	start(1, running.Config.Listen.Peer...) // identifies itself as another cluster
	survivor.Config.TLS.Peer = files(ours, ours)
	rearmForce(survivor)
	survivor.Start()
	inprocess.WantKey(t, survivor.Client(), "k", "v")
}
