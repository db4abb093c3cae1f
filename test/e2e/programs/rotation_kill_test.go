package programs

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestRotationOfAllKeysFollowsItsPlan: what the command shows, does and leaves to the operator, and that status asks for it after a member was removed.
func TestRotationOfAllKeysFollowsItsPlan(t *testing.T) {
	t.Parallel()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 3))
	s.Must("ca", "create", "web")
	s.Must("ca", "create", "corp", "--mode", "external", "--csr-out", "corp.csr")
	testkit.Check(t, os.WriteFile(s.Path("former"), []byte(s.Must("backup", "recovery", "create")), 0o600))
	id := regexp.MustCompile(`(\w+), started, m2,`).FindStringSubmatch(s.Must("ctl", "member", "list"))[1]
	s.Admin.Retry("ctl", "member", "remove", id)
	asks := func(what string) bool { return strings.Contains(s.Admin.Retry("status"), what) }
	testkit.Until(t, "status asks for a rotation", func() bool { return asks("holdfast rotate --all") })

	before := s.Must("rotate", "status")
	s.Admin.Refused([]string{"rotate", "--all", "--code-out", "former"}, "former")
	plan := s.Must("rotate", "--all", "--dry-run")
	t.Log("\n" + plan)
	for _, want := range []string{"the services root", "authority web", "holdfast ca disable corp", "holdfast rotate backup"} {
		if !strings.Contains(plan, want) {
			t.Errorf("the plan lacks %q", want)
		}
	}
	if after := s.Must("rotate", "status"); after != before {
		t.Errorf("a dry run has changed the status:\n%s", after)
	}
	s.Must("rotate", "--all")
	testkit.Until(t, "only backups are left", func() bool { return asks("are still valid: the backup signing key") })
	s.Must("ca", "crl", "root")
	s.Must("rotate", "backup", "--yes", "--code-out", "code")
	if asks("holdfast rotate --all") {
		t.Error("status still asks for a rotation")
	}
}

// TestRotationCompletesAfterKills kills one member, or all, at a random moment of `holdfast rotate --all`. Afterwards every member has the data and can use
// the keys, a certificate from before is renewed, and every backup opens with its code.
func TestRotationCompletesAfterKills(t *testing.T) {
	t.Parallel()
	rounds, random := sample.Pick(4, 20), fixture.Random(t) // four rounds cover each set of victims
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 3))
	s.Must("ca", "create", "web")
	s.Must("cert", "issue", "web", "--profile", "client", "--name", "host", "--out", "host")
	kills, interrupted := 0, 0
	for round := range rounds {
		code := fmt.Sprint("code", round)
		s.Admin.Retry("ctl", "put", fmt.Sprint("round/", round), "written")
		done := make(chan error, 1)
		go func() {
			_, err := s.Run("rotate", "--all", "--yes", "--code-out", code)
			done <- err
		}()
		after, victims := time.Duration(random.IntN(5000))*time.Millisecond, [][]int{{0}, {1}, {2}, {0, 1, 2}}[round%4]
		t.Logf("round %d: members %v are killed after %v", round, victims, after)
		<-time.After(after)
		for _, i := range victims {
			s.Members[i].Kill()
			kills++
		}
		for _, i := range victims {
			s.Members[i].Launch()
		}
		if <-done != nil {
			interrupted++
			s.Admin.Retry("rotate", "--all")
		}
		awaitRotated(s, "root")
		if _, err := os.Stat(s.Path(code)); err != nil {
			s.Admin.Retry("rotate", "backup", "--yes", "--code-out", code)
		}
		testkit.Until(t, "all is sealed anew", func() bool {
			return strings.Contains(s.Admin.Retry("rotate", "status"), "nothing in the current state")
		})
		s.Admin.Retry("rotate", "ca", "web", "--apply")
		s.Admin.Retry("rotate", "ca", "web", "--finish")
		s.Admin.Retry("cert", "renew", "host")
		s.MustOpenSSL("verify", "-CAfile", "host/ca.pem", "host/cert.pem")
		for i := range s.Members {
			at := "--endpoints=" + s.Members[i].URL(clustertest.Client)
			s.Admin.Retry("kms", "status", at)
			s.Admin.Retry("cert", "issue", "web", at, "--profile", "client", "--name", "other", "--out", fmt.Sprint("other", round, "-", i))
			if out := s.Admin.Retry("ctl", at, "get", "--prefix", "round/"); strings.Count(out, "written") != round+1 {
				t.Errorf("member %d: want %d keys, got:\n%s", i, round+1, out)
			}
		}
		testkit.Until(t, "the root's key is in backups", func() bool { return strings.Contains(s.Admin.Retry("backup", "recovery", "show"), "in every backup") })
		s.Admin.Retry("backup", "create", code+".backup")
	}
	for round := range rounds {
		s.Must("backup", "verify", "--code-file", fmt.Sprint("code", round), fmt.Sprint("code", round, ".backup"))
	}
	record.Figure(t, "rotation-crash", "Nothing was lost in %d rotations with %d kills. The command had to be run again in %d of them.", rounds, kills, interrupted)
}
