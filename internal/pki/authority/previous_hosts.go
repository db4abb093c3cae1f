package authority

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// A previous member belonged to a cluster from which this cluster was restored or failed over. No
// admin has removed it, and the restoring admin, a standby or a failback may need the admin
// certificate on its host. That certificate is therefore reported until an admin revokes it or stages
// a new root. See docs/decisions/0100-credentials.md.

// PreviousAdmin is an admin certificate on the host of a previous member. It stands for its renewal
// chain.
type PreviousAdmin struct {
	Member  string // empty if the host was a standby
	Standby string
	Serial  string

	issuer   *CA
	chain    string
	notAfter time.Time
}

// ownMembers returns the current and the removed members of this cluster. A member is added before its
// certificates are recorded, so read the records first.
func (b *base) ownMembers(ctx context.Context) (map[string]bool, error) {
	members, err := b.o.Core.Membership.Members(ctx, b.o.System, false)
	own := map[string]bool{}
	for _, m := range members {
		own[memberName(m.ID)] = true
	}
	for _, id := range b.o.Core.RemovedMembers() { // read second, so that a concurrent removal is not missed
		own[memberName(id)] = true
	}
	return own, err
}

// PreviousAdmins returns the certificates with which the hosts of previous members and standbys can
// administer this cluster. It omits those of its own standbys, and reads this member's local state.
//
// The result includes the expired last certificate of a host if members accept its issuer, because the
// previous cluster may have renewed it after the last record.
func (rm *Removals) PreviousAdmins(ctx context.Context) ([]PreviousAdmin, error) {
	all, err := rm.previousCertificates(ctx)
	if err != nil || len(all) == 0 {
		return nil, err
	}
	skip, err := rm.standbyChains(ctx)
	if err != nil {
		return nil, err
	}
	var list []PreviousAdmin
	seen := map[string]bool{}
	for _, a := range all {
		last, expired := !seen[a.Member+"/"+a.Standby], rm.o.Now().After(a.notAfter)
		seen[a.Member+"/"+a.Standby] = true
		if skip[a.chain] || expired && (!last || a.issuer.keyless) {
			continue
		}
		var cutoff time.Time
		if _, err := rm.space.Load(ctx, hostCutoffKey(a.Member), true, &cutoff); err != nil {
			return nil, err
		}
		revoked, err := rm.records.isRevoked(ctx, policy.Certificate{Issuer: certs.KeyDigest(a.issuer.Certificate()), Serial: a.Serial}, a.chain)
		if err != nil {
			return nil, err
		}
		if !revoked && !(expired && cutoff.Equal(neverAgain)) {
			skip[a.chain], list = true, append(list, a)
		}
	}
	return list, nil
}

// previousCertificates returns the first certificate and the latest renewals in each chain of a previous
// member's host, by member, and with the latest expiry first.
func (rm *Removals) previousCertificates(ctx context.Context) (all []PreviousAdmin, err error) {
	current := rm.own.roleCA(Roles()[policy.RoleAdmin])
	if current == nil {
		return nil, nil
	}
	generations, err := rm.directory.revocable(ctx, current)
	if err != nil {
		return nil, err
	}
	issuers := map[string]*CA{}
	for _, n := range generations {
		issuers[certs.KeyDigest(n.Certificate())] = n
	}
	chains, err := rm.previousChains(ctx, issuers)
	if err != nil {
		return nil, err
	}
	add := func(chain, standby string, members []string) error {
		found, err := rm.records.chainRecords(ctx, chain)
		for c, r := range found {
			if n := issuers[c.Issuer]; n != nil && (standby != "" || slices.Contains(members, r.Member)) {
				all = append(all, PreviousAdmin{rm.hostOf(r), standby, c.Serial, n, chain, r.NotAfter})
			}
		}
		return err
	}
	for chain, members := range chains {
		if err := add(chain, "", members); err != nil {
			return nil, err
		}
	}
	if err := rm.space.Scan(ctx, caspace.Prefix(previousStandbyRows()), true, func(kv *mvcc.KV) error {
		chain, err := rm.records.chainName(ctx, parseName(string(kv.Key[len(previousStandbyRows()):])))
		if err != nil || chain == "" || chains[chain] != nil {
			return err
		}
		return add(chain, string(kv.Value), nil)
	}); err != nil {
		return nil, err
	}
	slices.SortFunc(all, func(a, b PreviousAdmin) int {
		return cmp.Or(cmp.Compare(a.Member, b.Member), b.notAfter.Compare(a.notAfter), cmp.Compare(a.Serial, b.Serial))
	})
	return all, nil
}

// previousStandbyRows is the prefix of the rows that name the standbys of previous clusters by their
// certificates. Earlier releases ignore them, because they have the prefix of the failover history.
func previousStandbyRows() string { return caspace.SuccessionRow + "/standby/" }

// RememberStandby returns the request by which a new cluster records a standby of its predecessor. A
// standby's host is an admin, and it keeps that certificate when it becomes a member.
func RememberStandby(s backuptypes.Standby) *state.Put {
	return caspace.Put([]byte(previousStandbyRows()+s.Certificate), []byte(cmp.Or(s.Name, "unknown")))
}

// previousChains returns the previous members on whose hosts each renewal chain has been. Only a
// current member starts such a chain, so the records are searched once.
func (rm *Removals) previousChains(ctx context.Context, issuers map[string]*CA) (map[string][]string, error) {
	if known := rm.previous.Load(); known != nil {
		return *known, nil
	}
	hosts := map[string][]string{}
	for issuer := range issuers {
		err := rm.space.Scan(ctx, issuedSpan(issuer, ""), true, caspace.JSON(func(kv *mvcc.KV, r issuedRecord) error {
			chain := renewalChainOf(parseName(string(kv.Key[len(caspace.IssuedRows):])), &r)
			if host := rm.hostOf(&r); host != "" && !slices.Contains(hosts[chain], host) {
				hosts[chain] = append(hosts[chain], host)
			}
			return nil
		}))
		if err != nil {
			return nil, err
		}
	}
	own, err := rm.ownMembers(ctx)
	if err != nil {
		return nil, err
	}
	for chain, members := range hosts {
		if hosts[chain] = slices.DeleteFunc(members, func(m string) bool { return own[m] }); len(hosts[chain]) == 0 {
			delete(hosts, chain)
		}
	}
	rm.previous.Store(&hosts)
	return hosts, nil
}

// standbyChains returns the renewal chains of the certificates with which standbys follow this cluster.
func (rm *Removals) standbyChains(ctx context.Context) (map[string]bool, error) {
	chains := map[string]bool{}
	return chains, rm.space.Scan(ctx, caspace.Prefix(caspace.StandbyRows), true, caspace.JSON(func(_ *mvcc.KV, s backuptypes.Standby) error {
		chain, err := rm.records.chainName(ctx, parseName(s.Certificate))
		chains[chain] = true
		return err
	}))
}

// revokePreviousAdmins revokes the PreviousAdmins, unless a failback is possible. It keeps the
// certificate of who, the last admin certificate, and those of standbys, which an admin has issued.
func (rm *Removals) revokePreviousAdmins(ctx context.Context, who policy.Principal) error {
	if rm.o.Core.FailedOver() || rm.o.MayFailBack != nil && rm.o.MayFailBack(ctx) {
		return nil
	}
	list, err := rm.PreviousAdmins(ctx)
	if err != nil {
		return err
	}
	caller, _ := who.Certificate() // a local admin has none
	own, err := rm.records.chainName(ctx, caller)
	if err != nil {
		return err
	}
	for _, a := range list {
		if a.chain == own || a.Standby != "" {
			continue
		}
		if _, err := rm.revoker.revokeAll(ctx, rm.o.System, a.issuer, RevokeRequest{Serial: a.Serial}, reasonCeased); err != nil && !errors.Is(err, pkitypes.ErrLastAdmin) {
			return err
		}
	}
	return nil
}
