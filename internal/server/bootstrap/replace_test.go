package bootstrap

import (
	"context"
	"errors"
	"net/url"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/peerapi"
)

// TestReturning: a member that was told to wait does not start with its former id because a peer is down or behind. Each word is a round, each
// letter the answer of a peer: - none, n never met, w wait, t taken in.
func TestReturning(t *testing.T) {
	t.Parallel()
	for rounds, want := range map[string]string{
		"--": "as told", "n-": "as told", "-n": "as told", "ww nn": "as told",
		"wn": "waits", "ww --": "waits", "ww n-": "waits", "w- -n": "waits",
		"-t": "taken in", "ww -- nt": "taken in",
	} {
		q, got := &returning{peers: []config.Peer{{URLs: config.URLs{{Host: "0"}}}, {URLs: config.URLs{{Host: "1"}}}}}, "waits"
		for answers := range strings.FieldsSeq(rounds) {
			if got != "waits" {
				t.Fatalf("%s: %s before %s", rounds, got, answers)
			}
			q.ask = func(u url.URL) (*peerapi.Replaced, error) {
				answer := answers[u.Host[0]-'0']
				return map[byte]*peerapi.Replaced{'t': {}}[answer], map[byte]error{'-': peerapi.ErrNoResponse, 'w': errors.New("wait")}[answer]
			}
			if r, err := q.round(); r != nil {
				got = "taken in"
			} else if err == nil {
				got = "as told"
			}
		}
		if got != want {
			t.Errorf("%s: %s, want %s", rounds, got, want)
		}
	}
}

// TestReturningIsStopped: that nobody has answered a start that was stopped does not say that nobody knows the member.
func TestReturningIsStopped(t *testing.T) {
	t.Parallel()
	cr := &Creator{Config: config.Etcd()}
	cr.Config.TLS.Peer.CertFile, cr.Config.TLS.Peer.TrustedCAFile = "peer.pem", "ca.pem"
	ctx, stop := context.WithCancel(t.Context())
	stop()
	peers := []config.Peer{{Name: "a"}, {Name: "b", URLs: config.MustURLs("https://127.0.0.1:1")}}
	if m, err := cr.readmit(ctx, peers, 0); m != nil || !errors.Is(err, context.Canceled) {
		t.Errorf("%v, %v", m, err)
	}
}
