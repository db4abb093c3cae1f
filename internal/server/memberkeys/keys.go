package memberkeys

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/keyprovider"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// MethodSeal is the peer call that carries an admintypes.SealRequest to its member.
const (
	MethodSeal  = "node/seal"
	sealTimeout = 2 * time.Minute // a request may wait for several calls to a slow provider
)

// Keys connects the keys of the data directory to the cluster.
type Keys struct {
	member.Runtime
	Core      *core.Core
	Data      *datadir.Dir
	Store     *replica.Store
	Replica   *replica.Replica
	Authority *authority.Authority // nil if a Consul agent runs the member, which never calls Do
}

// Start attaches the member to the keys until it stops. A Consul agent's keys outlive its member.
func (m Keys) Start() {
	m.Data.Keys().Attach(datadir.Host{FeatureLevel: m.featureLevel, MissingFiles: m.missingFiles, Serves: m.serves, Reserve: member.ReserveOf(m.Config)})
	m.Life.Work.Go(func() {
		<-m.Life.Ctx.Done()
		m.Data.Keys().Detach()
	})
	m.Data.Keys().Start()
}

func (m Keys) featureLevel(ctx context.Context) (uint32, error) {
	status, err := m.Core.Status(ctx, member.Self)
	if err != nil {
		return 0, err
	}
	return status.FeatureLevel, nil
}

func (m Keys) missingFiles() (paths []string, err error) {
	err = m.Core.Examine(func(machine *state.Machine) error {
		paths, err = machine.Engine().MissingFiles()
		return err
	})
	return slices.Concat(paths, m.Store.MissingFiles(), m.Data.MissingIdentity()), err
}

// serves returns the reason why a provider needs this cluster, or "".
func (m Keys) serves(ctx context.Context, needs keyprovider.Dependencies) (string, error) {
	if m.Config.Consul != nil || m.Config.Listen.DNS != "" {
		if strings.HasSuffix(strings.ToLower(strings.TrimSuffix(needs.Host, ".")), ".consul") {
			return "its address is resolved through Consul DNS, which this cluster serves", nil
		}
	}
	for _, id := range needs.Clusters { // a restore or a failover keeps the key IDs of the previous cluster
		prefix := fmt.Sprintf("%sholdfast-%016x-", caspace.KMSKeyRows, id)
		span := storage.Span{Start: []byte(prefix), End: []byte(prefix + "\xff")}
		if found, err := m.hasKey(ctx, mvcc.SpaceCA, span, ""); err != nil {
			return "", err
		} else if found {
			return "its key is stored in this cluster", nil
		}
	}
	for store, space := range map[string]mvcc.SpaceID{"etcd": mvcc.SpaceEtcd, "consul": mvcc.SpaceConsulKV} {
		if !slices.Contains(needs.Stores, store) {
			continue
		}
		if found, err := m.hasKey(ctx, space, storage.Span{Start: []byte{0}}, vaultKeyring); err != nil {
			return "", err
		} else if found {
			return "this cluster holds the storage of a Vault or OpenBao server (if that is another server, add storage=elsewhere to the location)", nil
		}
	}
	return "", nil
}

// vaultKeyring is a key that every initialized Vault stores below the path that its admin has chosen.
const vaultKeyring = "core/keyring"

// hasKey reports whether a key in span has the given suffix.
func (m Keys) hasKey(ctx context.Context, space mvcc.SpaceID, span storage.Span, suffix string) (bool, error) {
	for ctx.Err() == nil {
		page, err := m.Core.Range(ctx, member.Self, core.RangeRequest{
			Space: space, Serializable: true, Query: mvcc.Query{Span: span, Limit: 1000, MaxBytes: 1 << 20, KeysOnly: true, NoCount: true},
		})
		if err != nil || len(page.KVs) == 0 {
			return false, err
		}
		if slices.ContainsFunc(page.KVs, func(kv mvcc.KV) bool { return bytes.HasSuffix(kv.Key, []byte(suffix)) }) {
			return true, nil
		}
		span.Start = storage.KeySpan(page.KVs[len(page.KVs)-1].Key).End
	}
	return false, ctx.Err()
}

var (
	errNoSuchMember = fault.New(fault.NotFound, "the cluster has no such member")
)

// Do performs an admin's request on the member that it names. The inventory records who added
// the slot of a key that the request supplies.
func (m Keys) Do(ctx context.Context, who policy.Principal, r admintypes.SealRequest) (s admintypes.SealState, err error) {
	action := "seal " + string(r.Op)
	members, err := m.Members(ctx)
	if err != nil {
		return s, err
	}
	names := member.UniqueNames(members)
	at := slices.IndexFunc(members, func(x state.Member) bool {
		return r.Member == "" && x.ID == m.MemberID() || r.Member != "" && strings.TrimLeft(r.Member, "0") == fmt.Sprintf("%x", x.ID)
	})
	if at < 0 {
		if at = slices.Index(names, r.Member); at < 0 {
			return s, errNoSuchMember.WithHint("the members are: %s", strings.Join(names, ", "))
		}
	}
	if id := members[at].ID; r.Op != admintypes.SealStatus && r.Op != admintypes.SealProgress {
		if err := m.Core.RecordControl(who, action, SealSubject(id, r)); err != nil {
			return s, err
		}
	}
	perform := func(r admintypes.SealRequest) (admintypes.SealState, error) {
		if members[at].ID == m.MemberID() {
			return m.Data.Keys().Do(ctx, r)
		}
		return m.forward(ctx, members[at].ID, names[at], r)
	}
	var before admintypes.SealState
	suppliesKey := r.To != "" || r.Key != "" || r.Op == admintypes.SealAddRecovery
	if suppliesKey {
		before, err = perform(admintypes.SealRequest{Op: admintypes.SealProgress})
	}
	if err == nil {
		s, err = perform(r)
	}
	for _, slot := range s.Slots {
		if suppliesKey && !slices.ContainsFunc(before.Slots, func(old admintypes.SealSlot) bool { return old.Key == slot.Key }) {
			m.Authority.Inventory.RecordKeySlot(ctx, who, members[at].ID, slot.Key)
		}
	}
	s.Member, s.Members = names[at], names
	return s, err
}

// SealSubject describes a request for the audit log, without its secrets.
func SealSubject(member uint64, r admintypes.SealRequest) string {
	subject := fmt.Sprintf("member %x", member)
	if provider, at, err := (config.Seal{KEK: r.To}).Source(); err == nil {
		at, _, _ = strings.Cut(at, "?")
		return fmt.Sprintf("%s, key %q", subject, provider+":"+at)
	}
	if r.Op == admintypes.SealRemoveSlot {
		return fmt.Sprintf("%s, slot %d", subject, r.Slot)
	}
	return subject
}

func (m Keys) forward(ctx context.Context, id uint64, name string, r admintypes.SealRequest) (s admintypes.SealState, err error) {
	request, err := json.Marshal(r)
	if err != nil {
		return s, err
	}
	ctx, cancel := context.WithTimeout(ctx, sealTimeout)
	defer cancel()
	answer, err := m.Replica.Call(ctx, id, MethodSeal, request)
	if err == nil {
		err = json.Unmarshal(answer, &s)
		return s, err
	}
	if kind := fault.From(err).Kind; kind == fault.Unavailable || kind == fault.Internal { // a client would send a change again
		return s, admintypes.ErrSealSilent.WithHint("%s is down or unreachable (%v). Start it, and check the result with `holdfast seal status --member NAME`", name, err)
	}
	return s, err
}

// Serve handles a request that another member has authorized.
func (m Keys) Serve(ctx context.Context, _ policy.Principal, request []byte) ([]byte, error) {
	var r admintypes.SealRequest
	if err := json.Unmarshal(request, &r); err != nil {
		return nil, fault.New(fault.Invalid, "malformed request")
	}
	s, err := m.Data.Keys().Do(ctx, r)
	if err != nil {
		return nil, err
	}
	return json.Marshal(s)
}
