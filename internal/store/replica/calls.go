package replica

import (
	"context"
	"encoding/binary"
	"strings"

	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Handle registers the handler for a method. It must be called before Run.
func (r *Replica) Handle(method string, h Handler) { r.peers.handlers[method] = h }

// Call sends a request to another member and returns the response. It fails immediately if there is
// no connection to that member.
func (r *Replica) Call(ctx context.Context, member uint64, method string, payload []byte) ([]byte, error) {
	l := r.peers.link(member)
	if l == nil {
		return nil, ErrUnreachable
	}
	return l.call(ctx, method, payload)
}

// Methods that replicas use internally.
const (
	methodConf     = "replica/conf"
	methodTransfer = "replica/transfer"
)

func (r *Replica) handleInternal() {
	r.Handle(methodRun, func(context.Context, policy.Principal, []byte) ([]byte, error) {
		return binary.BigEndian.AppendUint64(nil, r.run), nil
	})
	r.Handle(methodState, r.serveState)
	r.Handle(methodConf, func(ctx context.Context, _ policy.Principal, payload []byte) ([]byte, error) {
		d := reader{wire.Reader{B: payload}}
		c := Change{Kind: ChangeKind(d.Byte()), Member: d.Uvarint(), Data: d.B}
		if d.Bad {
			return nil, errMalformed
		}
		index, err := r.proposeHere(ctx, c)
		return binary.AppendUvarint(nil, index), err
	})
	r.Handle(methodTransfer, func(ctx context.Context, _ policy.Principal, payload []byte) ([]byte, error) {
		d := reader{wire.Reader{B: payload}}
		to := d.Uvarint()
		if err := d.end(methodTransfer); err != nil {
			return nil, err
		}
		return nil, r.transferHere(ctx, to)
	})
}

func (r *Replica) callConf(ctx context.Context, lead uint64, c Change) (uint64, error) {
	b := binary.AppendUvarint([]byte{byte(c.Kind)}, c.Member)
	answer, err := r.Call(ctx, lead, methodConf, append(b, c.Data...))
	if err != nil {
		return 0, err
	}
	d := reader{wire.Reader{B: answer}}
	index := d.Uvarint()
	return index, d.end(methodConf)
}

func (r *Replica) callTransfer(ctx context.Context, lead, to uint64) error {
	if _, err := r.Call(ctx, lead, methodTransfer, binary.AppendUvarint(nil, to)); err != nil {
		return err
	}
	return r.waitLeader(ctx, func(l Leadership) (bool, error) { return l.Leader == to, nil })
}

// permit returns an error if the peer may not call method.
func (l *link) permit(method string) error {
	if l.t.r.o.Permit == nil || strings.HasPrefix(method, "replica/") {
		return nil
	}
	return l.t.r.o.Permit(l.conn.Conn, method)
}
