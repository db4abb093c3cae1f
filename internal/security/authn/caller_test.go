package authn

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"runtime"
	"testing"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// fullQueue returns a queue in which no turn can start until free is called.
func fullQueue(t *testing.T) (q *turns.Queue, free func()) {
	q = turns.NewQueue(1, nil)
	var all []*turns.Work
	for i := range turns.MostTurns(1) {
		all = append(all, turns.Begin(turns.Caller{Queue: q, Client: fmt.Sprint(i)}))
		if err := all[i].Take(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	return q, func() {
		for _, w := range all {
			w.End()
		}
	}
}

func awaitQueue(t *testing.T, q *turns.Queue, want string, ok func(turns.Stats) bool) {
	t.Helper()
	testkit.Eventually(t, want, func() error {
		if s := q.Stats(); !ok(s) {
			return fmt.Errorf("got %+v, want %s", s, want)
		}
		return nil
	})
}

// helloOnly is a connection that never receives the server's reply.
type helloOnly struct{ net.Conn }

func (helloOnly) Read([]byte) (int, error) { return 0, net.ErrClosed }

func TestHandshakesComputeInTurnsAndWaitOutsideThem(t *testing.T) {
	l, a := newLab(t), makeAuthority(t, "ca")
	q, free := fullQueue(t)
	id, config := l.identity(l.mutual(a)), clientTLS(a.Cert, nil, a.leaf("client", nil))
	s := l.stand(GateOptions{TLS: id, Turns: q})
	stalled, err := net.Dial("tcp", s.address)
	if err != nil {
		t.Fatal(err)
	}
	defer stalled.Close()
	_ = tls.Client(helloOnly{stalled}, config).Handshake() // sends only its first message
	answers := make(chan answer)
	go func() { answers <- s.get(t, config, false) }()
	awaitQueue(t, q, "two waiting handshakes", func(s turns.Stats) bool { return s.Waiting == 2 })
	for _, side := range []Side{PeerSide, ProbeSide, MetricsSide} {
		if got := l.stand(GateOptions{Side: side, Routes: ServeWeb, TLS: id, Turns: q}).get(t, config, false); got.err != nil {
			t.Errorf("%s side: %v, want a handshake without a turn", side, got.err)
		}
	}
	if free(); (<-answers).err != nil {
		t.Error("a handshake failed after its wait, want it to succeed")
	}
	awaitQueue(t, q, "no turn for the stalled handshake", func(s turns.Stats) bool { return s.Running+s.Waiting == 0 })
}

func TestHandshakeOfAClientThatHasGoneIsSkipped(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux reports the hang-up")
	}
	l, a := newLab(t), makeAuthority(t, "ca")
	q, free := fullQueue(t)
	s := l.stand(GateOptions{TLS: l.identity(l.mutual(a)), Turns: q})
	c, err := net.Dial("tcp", s.address)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_ = tls.Client(helloOnly{c}, clientTLS(a.Cert, nil)).Handshake() // sends only its first message
	if err := c.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	free()
	if reply, _ := io.ReadAll(c); len(reply) > 0 || q.Stats().Abandoned != 1 { // a reset is as good as the end
		t.Errorf("the server sent %d bytes and has %+v, want no reply and one abandoned turn", len(reply), q.Stats())
	}
}
