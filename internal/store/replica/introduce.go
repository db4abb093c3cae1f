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

// introduction is what each side sends after the hello is accepted. It carries the sender's data
// directory ID and the latest entry that the receiver is known to have acknowledged. Older releases
// send no introduction, which is represented by the zero value.
type introduction struct {
	directory uint64
	run       uint64   // random ID generated at each start; used to detect duplicate processes
	acked     position // latest entry acknowledged by the receiver
	term      uint64   // sender's term, including its epoch (see force.go); 0 if it has none or its release omits it
}

const (
	introductionSize    = 5 * 8 // later releases may append fields
	minIntroductionSize = 4 * 8 // size in the first release that sent introductions
)

// refusal returns what a dialer sends instead of its introduction if the peer has the wrong data
// directory.
func refusal(v verdict) []byte { return []byte{1, byte(v)} }

// refusedError is a refusal received from the peer.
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
	if len(b) == 1 && b[0] > byte(verdictAccepted) && b[0] < byte(numVerdicts) {
		return introduction{}, refusedError(b[0])
	}
	d := reader{wire.Reader{B: b}}
	i := introduction{directory: d.Fixed64(), run: d.Fixed64(), acked: position{d.Fixed64(), d.Fixed64()}}
	if len(b) > minIntroductionSize {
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

// setAcked records the latest entry that this member has acknowledged, as reported by a peer. A
// data directory restored from an older copy may be missing that entry.
func (t *transport) setAcked(acked position) {
	if acked.index > 0 && !faultinject.TrustDisk.Planted() {
		t.r.box.put(event{do: func() {
			if t.r.repair.paused {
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

// checkIntroduction checks a peer's introduction against the directory ID that the cluster has
// recorded for it. Until the replicated state has an ID, it checks against the first ID that this
// member has seen (see pinDirectory).
func (t *transport) checkIntroduction(member uint64, i introduction) verdict {
	if v := t.compareEpochs(member, i.term); v != verdictAccepted {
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
		return verdictAccepted
	case i.directory == 0 && known.Directory != 0:
		return refusedDirectory // the ID was recorded by a newer release, so the peer must be running an older release on a new disk
	case i.directory == 0:
		return verdictAccepted
	}
	switch first := cmp.Or(known.Directory, t.r.store.peerDirectory(member)); {
	case at >= 0 && first != 0 && first != i.directory:
		return refusedDirectory
	case t.runsElsewhere(member, i.run):
		return refusedDuplicate
	}
	return verdictAccepted
}

// pinDirectory stores a peer's directory ID after both sides have accepted each other. The ID is
// persisted before any message from the peer is processed. A rejected member stores no IDs, because
// the member may have been reinitialized and must accept new IDs if its peers are reinitialized
// too. A peer that runs an older release sends no ID, so its disk may not match the stored ID.
func (t *transport) pinDirectory(member uint64, i introduction) verdict {
	members := t.r.o.Machine.State().Members
	indexOf := func(id uint64) int { return slices.IndexFunc(members, func(p Peer) bool { return p.ID == id }) }
	if at := indexOf(member); at < 0 || members[at].Directory != 0 || faultinject.TrustDisk.Planted() {
		return verdictAccepted
	}
	first, err := t.r.store.pinPeerDirectory(member, i.directory, func(id uint64) bool { return indexOf(id) < 0 })
	switch {
	case err != nil:
		t.r.halt(err)
		return refusedBusy
	case first != i.directory:
		return refusedDirectory // the same member was concurrently accepted with a different directory
	}
	return verdictAccepted
}

// runsElsewhere reports whether a process other than the one identified by run is responding as the
// member. It closes links to unresponsive processes, which must have died without closing them.
func (t *transport) runsElsewhere(member, run uint64) bool {
	t.mu.Lock()
	links := []*link{t.inbound[member]}
	if p := t.peers[member]; p != nil {
		links = append(links, p.link)
	}
	t.mu.Unlock()
	for _, l := range links {
		if l == nil || l.peerRun == run || l.peerRun == 0 {
			continue
		}
		if l.alive() {
			return true
		}
		l.cancel()
	}
	return false
}

// methodRun asks a member for its run ID. A response shows that its process is alive.
const methodRun = "replica/run"

// probeTimeout is the timeout for a methodRun call.
const probeTimeout = time.Second

// responds reports whether the peer process responds to a call.
func (l *link) responds() bool {
	ctx, cancel := context.WithTimeout(l.ctx, probeTimeout)
	defer cancel()
	_, err := l.call(ctx, methodRun, nil)
	return err == nil
}

// RunsAt reports whether the process at the other end of conn is running as this store's member.
// RunsAt is called before starting a member that forms a quorum on its own, because no peer would
// prevent such a member from accepting writes to a copied data directory. RunsAt cannot detect a
// process that runs an older release.
func (s *Store) RunsAt(conn net.Conn) bool { return s.probe(conn) == refusedDuplicate }

// AnswersAt reports whether a member responds at the other end of conn, and whether it belongs to
// this store's cluster.
func (s *Store) AnswersAt(conn net.Conn) (responds, belongs bool) {
	v := s.probe(conn)
	return v != verdictAccepted, v != verdictAccepted && v != refusedCluster
}

// probe sends a hello addressed from this member to itself, which every member rejects, and returns
// the verdict. It returns verdictAccepted if there was no response.
func (s *Store) probe(conn net.Conn) verdict {
	self := hello{version: peerVersion, kind: linkMessages, cluster: s.Cluster(), from: s.Member(), to: s.Member()}
	if _, err := conn.Write(self.encode()); err != nil {
		return verdictAccepted
	}
	v, _, _, err := readVerdict(conn)
	if err != nil {
		return verdictAccepted
	}
	return v
}

// haltOnFatalVerdict stops this member if a peer's verdict is fatal. Such verdicts report
// conditions that this member cannot detect on its own.
func (t *transport) haltOnFatalVerdict(peer uint64, v verdict) {
	switch v {
	case refusedRemoved:
		if t.replaysForce() {
			return // the peer repeats its verdict at the next dial
		}
		t.mu.Lock()
		gone := t.removed[peer]
		t.mu.Unlock()
		if gone { // each member was forced into a new cluster without the other
			return
		}
		t.logger.Warn("a peer reports that this member has been removed from the cluster", "peer", hex(peer))
		t.r.halt(ErrRemoved)
	case refusedDirectory:
		t.r.halt(ErrOtherDirectory)
	case refusedDuplicate:
		t.r.halt(ErrDuplicateMember)
	}
}

// dialHandshake performs the handshake on a dialed connection: it sends a hello, reads the verdict,
// and exchanges introductions.
func (t *transport) dialHandshake(conn net.Conn, id uint64, kind byte) (policy.Principal, introduction, error) {
	var none policy.Principal
	who, err := t.r.o.Identify(conn, id)
	if err != nil {
		return none, introduction{}, fmt.Errorf("the peer is not member %x: %w", id, err)
	}
	h := hello{version: peerVersion, kind: kind, cluster: t.cluster, from: t.self, to: id}
	if _, err := conn.Write(h.encode()); err != nil {
		return none, introduction{}, err
	}
	version, err := t.expectAccepted(conn, id)
	if err != nil {
		return none, introduction{}, err
	}
	var peer introduction
	if version >= introducingVersion {
		if peer, err = readIntroduction(conn); err != nil {
			return none, introduction{}, err
		}
	}
	t.setLocated(id, peer.run)
	if v := t.checkIntroduction(id, peer); v != verdictAccepted {
		// A forced member may be a clone, so it tells its previous peers nothing unless they dial it.
		if version >= introducingVersion && v != refusedRemoved {
			_, _ = conn.Write(refusal(v)) // if this write fails, the peer is notified on the next connection
		}
		return none, introduction{}, fmt.Errorf("rejected member %x: %s", id, v)
	}
	if version >= introducingVersion {
		if _, err := conn.Write(t.introduce(id).encode()); err != nil {
			return none, introduction{}, err
		}
		if _, err := t.expectAccepted(conn, id); err != nil {
			return none, introduction{}, err
		}
		t.setAcked(peer.acked)
	}
	if v := t.pinDirectory(id, peer); v != verdictAccepted {
		return none, introduction{}, fmt.Errorf("rejected member %x: %s", id, v)
	}
	return who, peer, nil
}

// expectAccepted reads a verdict and returns the peer's protocol version. It returns an error for
// any verdict other than verdictAccepted.
func (t *transport) expectAccepted(conn net.Conn, peer uint64) (version uint16, err error) {
	v, version, text, err := readVerdict(conn)
	if err != nil {
		return 0, err
	}
	t.haltOnFatalVerdict(peer, v)
	if v != verdictAccepted {
		return 0, fmt.Errorf("refused: %s", strings.TrimSuffix(v.String()+": "+text, ": "))
	}
	return version, nil
}

// exchangeIntroductions sends this member's introduction, reads the dialer's introduction, and
// responds with a verdict.
func (t *transport) exchangeIntroductions(conn net.Conn, h hello) (introduction, error) {
	if _, err := conn.Write(t.introduce(h.from).encode()); err != nil {
		return introduction{}, err
	}
	peer, err := readIntroduction(conn)
	if refused := refusedError(0); errors.As(err, &refused) && (verdict(refused) != refusedDuplicate || !t.anchored(h.from)) { // the dialer may be a copy
		t.haltOnFatalVerdict(h.from, verdict(refused))
	}
	if err != nil {
		return introduction{}, err
	}
	v, text := t.checkIntroduction(h.from, peer), ""
	if v == verdictAccepted && !t.locate(h.from, peer.run) { // not fatal, because the list or DNS may be outdated
		v, text = refusedBusy, "the listed address of the connecting member does not lead to its process"
	}
	if v != refusedBusy || text != "" {
		t.noteVerdict(h.from, peer.run, addrOf(conn), v)
	}
	if v == verdictAccepted {
		v = t.pinDirectory(h.from, peer)
	}
	if _, err := conn.Write(encodeVerdict(v, h.version, text)); err != nil {
		return introduction{}, err
	}
	if v != verdictAccepted {
		return introduction{}, errors.New(v.String())
	}
	t.setAcked(peer.acked)
	return peer, nil
}
