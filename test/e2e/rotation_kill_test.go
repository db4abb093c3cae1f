package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// TestRotateAll: what the command shows, does and leaves to the operator, and that status asks for it after a member was removed.
func TestRotateAll(t *testing.T) {
	if os.Getenv("HOLDFAST_ROTATION") == "" {
		t.Skip("make test-rotation")
	}
	s := newSecured(t, 3)
	s.must("ca", "init", "web")
	s.must("ca", "init", "corp", "--mode", "external", "--csr-out", "corp.csr")
	check(t, os.WriteFile(s.path("former"), []byte(s.must("backup", "recovery", "create")), 0o600))
	id := regexp.MustCompile(`(\w+), started, m2,`).FindStringSubmatch(s.must("ctl", "member", "list"))[1]
	s.eventually("ctl", "member", "remove", id)
	asks := func(what string) bool { return strings.Contains(s.eventually("status"), what) }
	within(t, "status asks for a rotation", func() bool { return asks("holdfast rotate --all") })

	before := s.must("rotate", "status")
	s.refused([]string{"rotate", "--all", "--code-out", "former"}, "former")
	plan := s.must("rotate", "--all", "--dry-run")
	t.Log("\n" + plan)
	for _, want := range []string{"the services root", "authority web", "holdfast ca end corp", "holdfast rotate backup"} {
		if !strings.Contains(plan, want) {
			t.Errorf("the plan lacks %q", want)
		}
	}
	if after := s.must("rotate", "status"); after != before {
		t.Errorf("something has changed:\n%s", after)
	}
	s.must("rotate", "--all")
	within(t, "only backups are left", func() bool { return asks("are still valid: the backup signing key") })
	s.must("ca", "crl", "root")
	s.must("rotate", "backup", "--code-out", "code")
	if asks("holdfast rotate --all") {
		t.Error("status still asks for a rotation")
	}
}

// eventually repeats a command until it succeeds.
func (s *secured) eventually(args ...string) string {
	s.t.Helper()
	for end := time.Now().Add(90 * time.Second); time.Now().Before(end); <-time.After(300 * time.Millisecond) {
		if out, err := s.run(args...); err == nil {
			return out
		}
	}
	return s.must(args...)
}

// TestRotationKilled kills one member, or all, at a random moment of `holdfast rotate --all`. Afterwards every member has the data and can use
// the keys, a certificate from before is renewed, and every backup opens with its code.
func TestRotationKilled(t *testing.T) {
	rounds, _ := strconv.Atoi(os.Getenv("HOLDFAST_ROTATION"))
	if rounds == 0 {
		t.Skip("make test-rotation")
	}
	s := newSecured(t, 3)
	s.must("ca", "init", "web")
	s.must("ca", "issue", "web", "--profile", "client", "--name", "host", "--out", "host")
	kills, interrupted := 0, 0
	for round := range rounds {
		code := fmt.Sprint("code", round)
		s.eventually("ctl", "put", fmt.Sprint("round/", round), "written")
		done := make(chan error, 1)
		go func() {
			_, err := s.run("rotate", "--all", "--code-out", code)
			done <- err
		}()
		after, victims := rand.N(5*time.Second), [][]int{{0}, {1}, {2}, {0, 1, 2}}[round%4]
		t.Logf("round %d: members %v are killed after %v", round, victims, after)
		<-time.After(after)
		for _, i := range victims {
			s.members[i].kill()
			kills++
		}
		for _, i := range victims {
			s.members[i] = spawn(t, s.env(i), s.members[i].cmd.Args[1:]...)
		}
		if <-done != nil {
			interrupted++
			s.eventually("rotate", "--all")
		}
		s.awaitRotated("root")
		if _, err := os.Stat(s.path(code)); err != nil {
			s.eventually("rotate", "backup", "--code-out", code)
		}
		within(t, "all is sealed anew", func() bool { return strings.Contains(s.eventually("rotate", "status"), "nothing in the current state") })
		s.eventually("rotate", "ca", "web", "--apply")
		s.eventually("rotate", "ca", "web", "--finish")
		s.eventually("ca", "renew", "host")
		s.mustOpenssl("verify", "-CAfile", "host/ca.pem", "host/cert.pem")
		for i := range s.members {
			at := "--endpoints=" + s.endpoint(i)
			s.eventually("kms", "status", at)
			s.eventually("ca", "issue", "web", at, "--profile", "client", "--name", "other", "--out", fmt.Sprint("other", round, "-", i))
			if out := s.eventually("ctl", at, "get", "--prefix", "round/"); strings.Count(out, "written") != round+1 {
				t.Errorf("member %d has:\n%s", i, out)
			}
		}
		within(t, "the root's key is in backups", func() bool { return strings.Contains(s.eventually("backup", "recovery", "show"), "in every backup") })
		s.eventually("backup", code+".backup")
	}
	for round := range rounds {
		s.must("backup", "verify", "--code-file", fmt.Sprint("code", round), fmt.Sprint("code", round, ".backup"))
	}
	t.Logf("%d rotations, %d kills; the command had to be repeated %d times", rounds, kills, interrupted)
}
