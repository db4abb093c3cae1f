package replica

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
)

// introduction is what both sides send once the hello has been answered: the id of the sender's data directory, and the newest entry
// that the receiver is known to have acknowledged. A member of a former build sends none, which is the zero value.
type introduction struct {
	directory uint64
	run       uint64   // random for each start: two values at the same time mean two processes
	acked     position // by the receiver
	term      uint64   // of the sender, which tells its epoch (force.go); 0: it has none yet, or its build does not send it
}

const (
	introductionSize = 5 * 8 // a later build may say more
	shortestSize     = 4 * 8 // what the first build that introduced itself said
)

// refusal is what a dialer sends in place of its introduction if the other end has the wrong data directory.
func refusal(v verdict) []byte { return []byte{1, byte(v)} }

// refusedError is a refusal that the other end has sent.
type refusedError verdict

// Error implements error.
func (e refusedError) Error() string { return "refused: " + verdict(e).String() }

func (i introduction) encode() []byte {
	b := []byte{introductionSize}
	for _, v := range [...]uint64{i.directory, i.run, i.acked.index, i.acked.term, i.term} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return b
}

func readIntroduction(r io.Reader) (introduction, error) {
	var size [1]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return introduction{}, err
	}
	b := make([]byte, size[0])
	if _, err := io.ReadFull(r, b); err != nil {
		return introduction{}, noEOF(err)
	}
	if len(b) == 1 && b[0] > byte(welcome) && b[0] < byte(numVerdicts) {
		return introduction{}, refusedError(b[0])
	}
	d := reader{wire.Reader{B: b}}
	i := introduction{directory: d.Fixed64(), run: d.Fixed64(), acked: position{d.Fixed64(), d.Fixed64()}}
	if len(b) > shortestSize {
		i.term = d.Fixed64()
	}
	if d.Bad || i.directory == 0 || i.run == 0 {
		return introduction{}, fmt.Errorf("introduction: %w", errMalformed)
	}
	return i, nil
}

// introduce returns the introduction that this member sends to another.
func (t *transport) introduce(to uint64) introduction {
	i := introduction{directory: t.r.store.directory(), run: t.r.run, term: t.r.term.Load()}
	for _, p := range t.r.o.Machine.State().Members {
		if p.ID == to {
			i.acked = position{p.Acked, p.AckedTerm}
		}
	}
	return i
}

// setAcked takes note of the newest entry that this member has acknowledged, as a peer knows it. A directory that was restored from
// an older copy may lack it.
func (t *transport) setAcked(acked position) {
	if acked.index > 0 && !faultinject.TrustDisk.Planted() {
		t.r.box.put(event{do: func() {
			if t.r.repair.aside {
				t.r.repair.acked = acked
				return
			}
			if t.r.member.SetAcked(acked) {
				if err := t.r.store.acknowledge(acked); err != nil {
					t.r.halt(err)
				}
			}
		}})
	}
}

// recognize compares the introduction of another member with the directory id that the cluster knows of it. As long as the
// replicated state has none, it compares with the first id that this member has seen (see keepDirectory).
func (t *transport) recognize(member uint64, i introduction) verdict {
	if v := t.compareEpochs(member, i.term); v != welcome {
		return v
	}
	var known Peer
	members := t.r.o.Machine.State().Members
	at := slices.IndexFunc(members, func(p Peer) bool { return p.ID == member })
	if at >= 0 {
		known = members[at]
	}
	switch {
	case faultinject.TrustDisk.Planted():
		return welcome
	case i.directory == 0 && known.Directory != 0:
		return refusedDirectory // the cluster knows an id, so the member once ran a newer build: this is an older build on a new disk
	case i.directory == 0:
		return welcome
	}
	switch first := cmp.Or(known.Directory, t.r.store.peerDirectory(member)); {
	case at >= 0 && first != 0 && first != i.directory:
		return refusedDirectory
	case t.runsElsewhere(member, i.run):
		return refusedDuplicate
	}
	return welcome
}

// keepDirectory stores the directory id of a peer after both sides have accepted each other. It is durable before any message of the
// peer counts. A member that was refused stores nothing: it may have been set up anew, and if the others are set up anew too, it has to
// accept their new ids. A former build sends no id, and may run on another disk than the one whose id is stored.
func (t *transport) keepDirectory(member uint64, i introduction) verdict {
	members := t.r.o.Machine.State().Members
	place := func(id uint64) int { return slices.IndexFunc(members, func(p Peer) bool { return p.ID == id }) }
	if at := place(member); at < 0 || members[at].Directory != 0 || faultinject.TrustDisk.Planted() {
		return welcome
	}
	first, err := t.r.store.keepPeerDirectory(member, i.directory, func(id uint64) bool { return place(id) < 0 })
	switch {
	case err != nil:
		t.r.halt(err)
		return refusedBusy
	case first != i.directory:
		return refusedDirectory // a member with another directory was accepted meanwhile
	}
	return welcome
}

// runsElsewhere reports whether a process other than the one of run answers as the member. Links to a process that does not answer are
// closed: it died without closing them.
func (t *transport) runsElsewhere(member, run uint64) bool {
	t.mu.Lock()
	links := []*link{t.inbound[member]}
	if p := t.peers[member]; p != nil {
		links = append(links, p.link)
	}
	t.mu.Unlock()
	for _, l := range links {
		if l == nil || l.process == run || l.process == 0 {
			continue
		}
		if l.alive() {
			return true
		}
		l.cancel()
	}
	return false
}

// methodRun asks a member for the number of its run. An answer shows that its process is alive.
const methodRun = "replica/run"

// answerTime is how long a process may take to answer methodRun.
const answerTime = time.Second

// answersCall reports whether the process at the other end answers a call.
func (l *link) answersCall() bool {
	ctx, cancel := context.WithTimeout(l.ctx, answerTime)
	defer cancel()
	_, err := l.call(ctx, methodRun, nil)
	return err == nil
}

// RunsAt reports whether the process at the other end of conn runs as this store's member. It is asked before the start of a member
// that can lead alone: if its directory is a copy, no peer would stop it before it accepts writes. Members of a former build answer as
// any other server does.
func (s *Store) RunsAt(conn net.Conn) bool { return s.knock(conn) == refusedDuplicate }

// AnswersAt reports whether any member of this store's cluster is at the other end of conn.
func (s *Store) AnswersAt(conn net.Conn) bool {
	v := s.knock(conn)
	return v != welcome && v != refusedCluster
}

// knock sends a hello from this member to itself, which every member refuses, and returns the refusal. It returns welcome if there was
// no answer.
func (s *Store) knock(conn net.Conn) verdict {
	self := hello{version: peerVersion, kind: linkMessages, cluster: s.Cluster(), from: s.Member(), to: s.Member()}
	if _, err := conn.Write(self.encode()); err != nil {
		return welcome
	}
	v, _, _, err := readVerdict(conn)
	if err != nil {
		return welcome
	}
	return v
}

// obeyVerdict ends this member if a peer's verdict is final: the peer knows what this member cannot know by itself.
func (t *transport) obeyVerdict(peer uint64, v verdict) {
	switch v {
	case refusedRemoved:
		t.mu.Lock()
		gone := t.removed[peer]
		t.mu.Unlock()
		if gone { // each was forced into a new cluster without the other
			return
		}
		t.logger.Warn("a peer says that this member has been removed from the cluster", "peer", hex(peer))
		t.r.halt(ErrRemoved)
	case refusedDirectory:
		t.r.halt(ErrOtherDirectory)
	case refusedDuplicate:
		t.r.halt(ErrDuplicateMember)
	}
}

// greet sends a hello on a dialed connection and reads the answer; then both sides send their introductions.
func (t *transport) greet(conn net.Conn, id uint64, kind byte) (policy.Principal, introduction, error) {
	var nobody policy.Principal
	who, err := t.r.o.Identify(conn, id)
	if err != nil {
		return nobody, introduction{}, fmt.Errorf("it is not member %x: %w", id, err)
	}
	h := hello{version: peerVersion, kind: kind, cluster: t.cluster, from: t.self, to: id}
	if _, err := conn.Write(h.encode()); err != nil {
		return nobody, introduction{}, err
	}
	version, err := t.expectWelcome(conn, id)
	if err != nil {
		return nobody, introduction{}, err
	}
	var peer introduction
	if version >= introducingVersion {
		if peer, err = readIntroduction(conn); err != nil {
			return nobody, introduction{}, err
		}
	}
	if v := t.recognize(id, peer); v != welcome {
		if version >= introducingVersion {
			_, _ = conn.Write(refusal(v)) // if this write fails, the next connection tells the peer
		}
		return nobody, introduction{}, fmt.Errorf("member %x is not taken for what it was: %s", id, v)
	}
	if version >= introducingVersion {
		if _, err := conn.Write(t.introduce(id).encode()); err != nil {
			return nobody, introduction{}, err
		}
		if _, err := t.expectWelcome(conn, id); err != nil {
			return nobody, introduction{}, err
		}
		t.setAcked(peer.acked)
	}
	if v := t.keepDirectory(id, peer); v != welcome {
		return nobody, introduction{}, fmt.Errorf("member %x is not taken for what it was: %s", id, v)
	}
	return who, peer, nil
}

// expectWelcome reads a verdict and returns the version that the peer speaks. Every verdict but welcome is an error.
func (t *transport) expectWelcome(conn net.Conn, peer uint64) (version uint16, err error) {
	v, version, text, err := readVerdict(conn)
	if err != nil {
		return 0, err
	}
	t.obeyVerdict(peer, v)
	if v != welcome {
		return 0, fmt.Errorf("refused: %s", strings.TrimSuffix(v.String()+": "+text, ": "))
	}
	return version, nil
}

// exchangeIntroductions sends this member's introduction, reads the dialer's, and answers it with a verdict.
func (t *transport) exchangeIntroductions(conn net.Conn, h hello) (introduction, error) {
	if _, err := conn.Write(t.introduce(h.from).encode()); err != nil {
		return introduction{}, err
	}
	peer, err := readIntroduction(conn)
	if refused := refusedError(0); errors.As(err, &refused) {
		t.obeyVerdict(h.from, verdict(refused))
	}
	if err != nil {
		return introduction{}, err
	}
	v := t.recognize(h.from, peer)
	if v == welcome {
		v = t.keepDirectory(h.from, peer)
	}
	if _, err := conn.Write(encodeVerdict(v, h.version, "")); err != nil {
		return introduction{}, err
	}
	if v != welcome {
		return introduction{}, errors.New(v.String())
	}
	t.setAcked(peer.acked)
	return peer, nil
}
