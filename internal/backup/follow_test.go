package backup

import (
	"bytes"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"filippo.io/age"
)

// A standby can fail over as soon as it has received an incremental backup. The programs on hosts
// then ask the previous cluster for the standby's addresses.
func TestAddressesOfStandbyAreRecordedBeforeItCanFailOver(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	identity, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	closed := errors.New("the standby has closed the connection")
	first := l.o.Now().UTC().Truncate(time.Second)
	for _, address := range []string{"old.example:2378", "new.example:2378"} {
		r := FollowRequest{Standby: "dr", Recipient: identity.Recipient().String(), Public: []string{address}}
		stream := notifyingWriter{new(bytes.Buffer), sync.OnceFunc(func() { l.append(1) })}
		if err := l.Follow(t.Context(), l.o.System, r, stream, func() error { return closed }); !errors.Is(err, closed) {
			t.Fatalf("got %v, want %v", err, closed)
		}
		got, err := l.Standbys(t.Context())
		if err != nil || len(got) != 1 || !slices.Equal(got[0].Public, r.Public) {
			t.Fatalf("got %+v and %v, want one standby at %s", got, err, address)
		}
		if !got[0].Seen.Equal(first) {
			t.Errorf("the standby was last seen at %s, want %s, because it has only reconnected since", got[0].Seen, first)
		}
		l.pass(time.Hour)
	}
}
