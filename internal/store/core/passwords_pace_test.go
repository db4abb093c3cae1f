package core

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/bcrypt"
)

func TestPausedHashAgreesWithBcrypt(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 72)
	all := []string{"", "right", "right\x00", "r\xffght", long[1:], long, long + "y"}
	for _, right := range all[:len(all)-1] {
		hash, err := bcrypt.GenerateFromPassword([]byte(right), bcrypt.MinCost)
		must(t, err)
		for _, password := range all {
			wrong := bcrypt.CompareHashAndPassword(hash, []byte(password)) != nil
			if got := rulesOut(hash, password, func() {}); got != wrong {
				t.Errorf("rulesOut(hash of %q, %q) = %t, want %t", right, password, got, wrong)
			}
		}
	}
	for _, hash := range []string{"", "$2a$04$", "$2$04$" + long[:54], "$2a$04$" + strings.Repeat("!", 53), "$2a$04$" + strings.Repeat("\n", 53)} {
		if rulesOut([]byte(hash), "", func() {}) {
			t.Errorf("the unusual hash %q was not left to package bcrypt", hash)
		}
	}
}

func TestOnlyHashesOfFloodsPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, err := newPasswords(bcrypt.MinCost)
		must(t, err)
		p.slots = 1
		hash, err := p.hash(t.Context(), "right")
		must(t, err)
		check := func(name string, from loginSource, want time.Duration) {
			t.Helper()
			for _, hash := range [][]byte{hash, nil} {
				for _, password := range []string{"wrong", "right"} {
					if good, paused := p.verify(from, hash, password); good != (hash != nil && password == "right") || paused != want {
						t.Errorf("%s: the %s password returned %t after pauses of %v, want %v", name, password, good, paused, want)
					}
				}
			}
		}
		flood, neighbor := loginSource{"host", "1"}, loginSource{"host", "2"}
		for range freeFailures {
			check("few failures", flood, 0)
			p.note(flood, "ann", false, epoch)
		}
		check("flood", flood, 1<<bcrypt.MinCost/hashRounds*hashPause)
		check("another connection", neighbor, 0)

		turn, err := p.enter(t.Context(), flood)
		must(t, err)
		go p.hash(t.Context(), "new")
		synctest.Wait()
		check("another client is waiting", flood, 0)
		p.leave(turn, 0)
		synctest.Wait()

		p.note(flood, "ann", true, epoch)
		check("after a success", flood, 0)
	})
}
