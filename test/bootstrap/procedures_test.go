package bootstrap

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// procedure lays out a site. The key "color", which the test writes, must survive until its end.
func procedure(t *testing.T, size int, test func(*site)) {
	if testing.Short() {
		t.Skip("`make test-bootstrap` runs it")
	}
	t.Parallel()
	s := newSite(t, size)
	test(s)
	generation := s.status(s.Admin).Generation
	for _, h := range s.Members {
		var found struct{ KVs []struct{ Value []byte } }
		h.Eventually(h.Name+" serves a read", func() error {
			return h.Call(clustertest.Client, "POST /v3/kv/range", map[string][]byte{"key": []byte("color")}, &found)
		})
		if got := s.status(h).Generation; got != generation || len(found.KVs) != 1 || string(found.KVs[0].Value) != "blue" {
			t.Errorf("%s has generation %s and the color %s, want %s and blue", h, got, found.KVs, generation)
		}
	}
}

func TestSurvivorIsForcedOnlyOnRequestAndOnce(t *testing.T) {
	procedure(t, 3, func(s *site) {
		a, b, c := s.Members[0], s.Members[1], s.Members[2]
		s.configure()
		a.Launch()
		b.Launch()
		s.reports(a, "waiting for m2 (no response from")
		s.up()
		s.Put("color", "blue")
		s.Settle()
		for range 2 { // the second time, the file still has the first recovery
			generation := s.status(c).Generation
			s.wipe(a, b)
			s.launch()
			s.reports(a, "cluster.force.generation to "+generation)
			s.force(c)
			s.up()
		}
		s.wipe(c)
		s.up()
	})
}

func TestUnneededForceDoesNotApplyToLaterLoss(t *testing.T) {
	procedure(t, 2, func(s *site) {
		a, b := s.Members[0], s.Members[1]
		s.up()
		s.Put("color", "blue")
		b.Kill()
		s.force(a)
		s.configure()
		s.reports(a, "cluster.force is waiting")
		s.up()
		s.wipe(b)
		s.launch()
		s.reports(a, "has had a quorum since it was set")
		s.extra = ""
		s.configure()
		s.force(a)
		s.up()
	})
}

func TestSecondHostOfOneNameWaits(t *testing.T) {
	procedure(t, 1, func(s *site) {
		s.up()
		s.Put("color", "blue")
		twin := s.NewHost("twin")
		twin.Name = s.Admin.Name
		twin.Launch("--config", s.Admin.Path("holdfast.yaml"))
		twin.AwaitLog("two hosts run as " + twin.Name)
	})
}

func TestListGrowsAndShrinksWithoutRestarts(t *testing.T) {
	procedure(t, 1, func(s *site) {
		s.up()
		s.Put("color", "blue")
		for range 2 {
			s.NewMember()
			s.NewMember()
			s.up()
		}
		last := s.Members[4]
		id := s.status(last).Member
		s.Forget(last)
		s.configure()
		s.reports(s.Admin, "holdfast member remove "+id)
		s.Admin.Retry("ctl", "--endpoints", s.Admin.URL(clustertest.Client), "member", "remove", id)
		last.AwaitLog("set this member's data aside")
		s.Members = append(s.Members, last)
		s.configure()
		s.reports(s.Admin, "holdfast member readmit")
		s.Must("member", "readmit", last.Name)
		s.up()

		for _, h := range s.Members[3:] { // as in a scale-down, the host stops before its removal
			id := s.status(h).Member
			h.Kill()
			s.Forget(h)
			s.Admin.Retry("ctl", "--endpoints", s.Admin.URL(clustertest.Client), "member", "remove", id)
			s.up()
		}
		s.wipe(s.Members[1]) // two of three are a quorum again
		s.up()
	})
}

func TestExistingClusterAdoptsListWithOtherNames(t *testing.T) {
	procedure(t, 3, func(s *site) {
		s.Start()
		s.Put("color", "blue")
		before := s.status(s.Admin).Members
		for i, h := range s.Members { // each host is listed under the name of another live member
			h.Flags = append(h.Flags, "--name", "vm")
			h.Name = fmt.Sprint("m", (i+1)%3)
		}
		s.configure()
		for _, h := range s.Members {
			testkit.Check(t, h.Stop())
			h.Start()
		}
		s.up()
		if after := s.status(s.Admin).Members; !slices.EqualFunc(before, after, func(a, b admintypes.StatusMember) bool { return a.ID == b.ID }) {
			t.Fatalf("the members changed from %+v to %+v", before, after)
		}
		s.wipe(s.Members[1]) // it still has its used token
		s.up()
	})
}

func TestBootstrapStartsOverIfTheFounderLosesItsDisk(t *testing.T) {
	procedure(t, 3, func(s *site) {
		s.launch()
		testkit.Until(t, "a second member votes", func() bool {
			return slices.ContainsFunc(s.Members, func(h *clustertest.Host) bool { return h.Log.Contains("promoted to a voting member") })
		})
		s.wipe(s.Admin)
		s.up()
		s.Put("color", "blue")
	})
}

func TestMembersReturnAfterForceNewCluster(t *testing.T) {
	procedure(t, 3, func(s *site) {
		s.up()
		s.Put("color", "blue")
		for _, h := range s.Members {
			h.Kill()
		}
		s.Admin.Start("--force-new-cluster")
		s.up()
	})
}

func TestOfflineCommandsUseTheSameFile(t *testing.T) {
	procedure(t, 2, func(s *site) {
		a, b := s.Members[0], s.Members[1]
		s.up()
		s.Put("color", "blue")
		if out := a.Must(append(a.Args(), "--print-config")...); !strings.Contains(out, "m1=") || strings.Contains(out, s.secret) {
			t.Errorf("want the list without the secret:\n%s", out)
		}
		testkit.Check(t, os.WriteFile(s.Path("code"), []byte(s.Must("backup", "recovery", "create")), 0o600))
		s.Must("backup", s.Path("backup"))
		s.Must("ctl", "--endpoints", a.URL(clustertest.Client), "snapshot", "save", s.Path("snapshot"))
		rebuild := func(args ...string) {
			s.wipe(a, b)
			b.Must(append(args, "--name", b.Name, "--data-dir", b.DataDir)...)
			s.launch()
		}
		rebuild("restore", "backup", "--config", b.Path("holdfast.yaml"), "--code-file", "code", "--drill")
		s.reports(a, "as a drill")
		rebuild("restore", "backup", "--config", b.Path("holdfast.yaml"), "--code-file", "code")
		s.up()
		rebuild("import", "etcd", "snapshot", "--as", "server")
		s.up()
	})
}

func TestRevokedSecretAdmitsNoHostEvenAfterRestore(t *testing.T) {
	procedure(t, 3, func(s *site) {
		a, last := s.Members[0], s.Members[2]
		s.up()
		s.Put("color", "blue")
		s.Must("rotate", "join-secret", "--out", s.Path("next-secret"))
		testkit.Check(t, os.WriteFile(s.Path("code"), []byte(s.Must("backup", "recovery", "create")), 0o600))
		s.Must("backup", s.Path("backup"))
		s.wipe(last)
		s.launch()
		s.reports(last, "the join secret has been revoked")

		s.wipe(s.Members...)
		a.Must("restore", "backup", "--config", a.Path("holdfast.yaml"), "--code-file", "code", "--name", a.Name, "--data-dir", a.DataDir)
		s.launch()
		s.reports(last, "the join secret has been revoked")
		testkit.Check(t, os.Rename(s.Path("next-secret"), s.Path("join-secret")))
		s.up()
	})
}

func TestListedHostRejoinsAfterItsCertificateWasRevoked(t *testing.T) {
	procedure(t, 3, func(s *site) {
		a, late := s.Members[0], s.Members[2]
		s.up()
		s.Put("color", "blue")
		late.Retry("status")
		testkit.Check(t, os.WriteFile(s.Path("code"), []byte(s.Must("backup", "recovery", "create")), 0o600))
		s.Must("backup", s.Path("backup"))
		s.wipe(s.Members[:2]...)
		late.Kill()
		testkit.Check(t, os.RemoveAll(late.DataDir))

		a.Must("restore", "backup", "--config", a.Path("holdfast.yaml"), "--code-file", "code", "--name", a.Name, "--data-dir", a.DataDir)
		a.Start()
		list := []string{"credential", "list", "--endpoints", a.URL(clustertest.Client)}
		late.Retry(list...)
		a.Retry("rotate", "ca")
		if _, err := late.Run(list...); err == nil {
			t.Error("the previous host is an admin after a new root was staged")
		}
		s.up()
		late.Retry(list...)
	})
}
