package health

import (
	"cmp"
	"context"
	"encoding/json"
	"net"
	"slices"
	"sync"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

const (
	methodConnections = "node/connections"
	// maxConnected limits a member's response so that it fits in one frame.
	maxConnected = 100_000
)

// certificateUse counts the connections from one host to one port with one certificate.
type certificateUse struct {
	Issuer string `json:"issuer"`
	Serial string `json:"serial"`
	Port   string `json:"port"`
	From   string `json:"from"`
	Count  int    `json:"count"`
}

func (m *Monitor) ownConnections() []certificateUse {
	counts := map[certificateUse]int{}
	for _, l := range m.Registry.Incoming() {
		from, _, err := net.SplitHostPort(l.Remote.String())
		if err != nil {
			from = l.Remote.Network()
		}
		counts[certificateUse{Issuer: l.Certificates[0].Issuer, Serial: l.Certificates[0].Serial, Port: l.Side.String(), From: from}]++
	}
	uses := make([]certificateUse, 0, len(counts))
	for u, n := range counts {
		u.Count = n
		uses = append(uses, u)
	}
	slices.SortFunc(uses, func(a, b certificateUse) int { return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.Port, b.Port)) })
	return uses
}

var errTooManyConnections = fault.New(fault.Exhausted, "the member has too many connections to report through a peer: query it directly with --endpoints")

// serveConnections handles a request from another member.
func (m *Monitor) serveConnections(context.Context, policy.Principal, []byte) ([]byte, error) {
	uses := m.ownConnections()
	if len(uses) > maxConnected {
		return nil, errTooManyConnections
	}
	return json.Marshal(uses)
}

func (m *Monitor) connectionsOf(ctx context.Context, member uint64) (uses []certificateUse, err error) {
	if member == m.MemberID() {
		return m.ownConnections(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	answer, err := m.Replica.Call(ctx, member, methodConnections, nil)
	if err == nil {
		err = json.Unmarshal(answer, &uses)
	}
	return uses, err
}

// Connections reports which certificates are in use across all members.
func (m *Monitor) Connections(ctx context.Context) (*admintypes.Connected, error) {
	members, err := m.Members(ctx)
	if err != nil {
		return nil, err
	}
	uses, errs := make([][]certificateUse, len(members)), make([]error, len(members))
	var asking sync.WaitGroup
	for i, peer := range members {
		asking.Go(func() { uses[i], errs[i] = m.connectionsOf(ctx, peer.ID) })
	}
	asking.Wait()
	out := &admintypes.Connected{Certificates: map[string]map[string][]pkitypes.Connections{}, Missing: map[string]string{}}
	for i, peer := range members {
		name := cmp.Or(peer.Name, admintypes.HexID(peer.ID))
		if errs[i] != nil {
			out.Missing[name] = errs[i].Error()
		}
		for _, u := range uses[i] {
			serials := out.Certificates[u.Issuer]
			if serials == nil {
				serials = map[string][]pkitypes.Connections{}
				out.Certificates[u.Issuer] = serials
			}
			serials[u.Serial] = append(serials[u.Serial], pkitypes.Connections{Member: name, Port: u.Port, From: u.From, Count: u.Count})
		}
	}
	return out, nil
}
