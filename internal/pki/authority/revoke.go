package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

const actionRevoke = "certificate revoke"

// RevokeRequest selects the certificates to revoke. Exactly one of Serial, Certificate and
// CommonName must be set.
type RevokeRequest struct {
	Authority   string
	Serial      string // hexadecimal
	Certificate *x509.Certificate
	CommonName  string // all unexpired, unrevoked certificates with this name
	Reason      string // RFC 5280 reason name, such as keyCompromise; default: unspecified
	Force       bool   // revoke even the last admin certificate, or certificates needed for quorum
	// Unrecorded selects only the unrecorded certificates with CommonName, which may be unknown. See
	// CutOff.
	Unrecorded bool
	// Host is the hexadecimal ID of a member. It leaves valid the unrecorded admin certificates of other
	// members' hosts. All hosts share one name, and a successor uses its hosts' certificates, which are
	// unrecorded here, to make this cluster read-only.
	Host string

	noCutoff bool         // the caller has already ended the unrecorded certificates of the name
	grant    *grantRecord // the requester's grant; nil for an admin
	// resume, if not nil, holds the serial number at which the search for CommonName begins, so that
	// a transaction does not read again what all previous transactions have revoked.
	resume *string
}

// revokedRecord is the row of a revocation.
type revokedRecord struct {
	At     time.Time `json:"at"`
	Reason int       `json:"reason"` // RFC 5280 section 5.3.1
	By     string    `json:"by"`
}

// changedKey returns the key of a row that every revocation by an issuer writes. A CRL that is
// older than this row is stale. The row also makes concurrent revocations conflict, so that each
// revocation sees the result of the previous one.
func changedKey(issuer string) []byte { return []byte(caspace.ChangedRows + issuer) }

// heldByKey returns the key of a row that assigns a certificate to a member. When the member is
// removed, its certificates are revoked.
func heldByKey(member uint64, c policy.Certificate) []byte {
	return fmt.Appendf(nil, "%s%016x/%s/%s", caspace.HeldByRows, member, c.Issuer, c.Serial)
}

// revokedSpan returns the span of an issuer's revocations, starting at the serial number from.
func revokedSpan(issuer, from string) storage.Span {
	return caspace.PrefixFrom(caspace.RevokedRows+issuer+"/", from)
}

// revocationTarget is a certificate to be revoked.
type revocationTarget struct {
	serial   string
	record   issuedRecord
	existing *revokedRecord // set if the certificate is already revoked
	issuer   string         // empty means the issuer named in the request
	expired  bool           // already expired, so only its renewal must be prevented
	presumed bool           // only its name suggests that it is a renewal, so its key is not blocked
}

// lastOfChain reports whether v expires last among the targets in its renewal chain.
func (v revocationTarget) lastOfChain(issuer string, all []revocationTarget) bool {
	chain := func(v revocationTarget) string {
		return renewalChainOf(policy.Certificate{Issuer: cmp.Or(v.issuer, issuer), Serial: v.serial}, &v.record)
	}
	return !slices.ContainsFunc(all, func(o revocationTarget) bool {
		return o.record.NotAfter.After(v.record.NotAfter) && chain(o) == chain(v)
	})
}

// maxRevocationsPerTxn limits the number of certificates that one transaction revokes. Revoking a
// name with more certificates takes several transactions.
const maxRevocationsPerTxn = 50

// Revoker revokes certificates. Unless forced, it does not revoke the last admin certificate or
// certificates that are needed for quorum.
type Revoker struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	records   *records
	crls      *CRLs
	grants    *Grants

	backfill backfillState // used only by Maintain
}

// Revoke revokes certificates. When Revoke returns, the revocation is committed and subsequent
// requests with the revoked certificates are rejected. Each member closes the affected connections
// when it applies the log entry. A revoked certificate keeps its first date and reason.
func (rv *Revoker) Revoke(ctx context.Context, who policy.Principal, r RevokeRequest) ([]pkitypes.Revoked, error) {
	if err := rv.own.ready(); err != nil {
		return nil, err
	}
	ctx, err := rv.permitOn(ctx, who, policy.CARevoke, r.Authority, actionRevoke)
	if err != nil {
		return nil, err
	}
	generations, reason, err := rv.resolve(ctx, r)
	if err != nil {
		return nil, err
	}
	var all []pkitypes.Revoked
	var none error // the not-found error from the first generation searched
	found := false
	for _, g := range generations {
		done, err := rv.revokeAll(ctx, who, g, r, reason)
		all = append(all, done...)
		switch {
		case err == nil:
			if found = true; r.CommonName == "" {
				return all, nil
			}
		case !errors.Is(err, pkitypes.ErrNoSuchCertificate):
			return all, err
		case none == nil:
			none = err
		}
	}
	if !found {
		return all, none
	}
	for _, g := range generations {
		if err == nil && !r.Unrecorded {
			err = rv.blockExpired(ctx, who, g, r.CommonName, reason)
		}
	}
	return all, err
}

// resolve returns the generations of the CA that r names, and the code of its reason.
func (rv *Revoker) resolve(ctx context.Context, r RevokeRequest) (generations []*CA, reason int, err error) {
	if reason, err = certs.ParseReason(r.Reason); err != nil {
		return nil, 0, err
	}
	n, err := rv.directory.Lookup(ctx, r.Authority)
	if err != nil {
		return nil, 0, err
	}
	if n.Certificate() == nil {
		return nil, 0, pkitypes.ErrNoSuchCertificate.WithHint("%s has no CA certificate yet, so it has not issued any certificates", n.Name)
	}
	generations, err = rv.directory.revocable(ctx, n)
	return generations, reason, err
}

// revocationPlan is what one transaction revokes.
type revocationPlan struct {
	targets    []revocationTarget
	more       bool // further certificates match the request
	conditions []state.Compare
	puts       []*state.Put // the rows that end renewal chains
	cutoffs    []*state.Put // the rows whose times advance
}

// plan selects the certificates of one issuer that r revokes, and their renewal chains.
func (rv *Revoker) plan(ctx context.Context, n *CA, r RevokeRequest, reason int) (p *revocationPlan, err error) {
	p, issuer := new(revocationPlan), certs.KeyDigest(n.Certificate())
	if p.targets, p.more, err = rv.findTargets(ctx, n, issuer, r, reason); err != nil {
		return nil, err
	}
	if reason != reasonSuperseded {
		if p.targets, err = rv.addUnlinked(ctx, n, r, p.targets); err != nil {
			return nil, err
		}
	}
	if name, ok := cutoffName(n, r, reason, p.targets); ok {
		host, gone, err := rv.cutoffHost(ctx, n, r, p.targets)
		if err == nil {
			err = rv.planCutoff(ctx, n.role, name, host, gone, p)
		}
		if err != nil {
			return nil, err
		}
	}
	var conditions []state.Compare
	p.targets, conditions, p.puts, err = rv.records.revokeChains(ctx, n, issuer, p.targets, reason)
	p.conditions = append(p.conditions, conditions...)
	return p, err
}

// revokeAll revokes the certificates of one issuer that r selects.
func (rv *Revoker) revokeAll(ctx context.Context, who policy.Principal, n *CA, r RevokeRequest, reason int) (all []pkitypes.Revoked, err error) {
	r.resume = new(string)
	for range 1000 {
		done, again, err := rv.revokeSome(ctx, who, n, r, reason)
		if err != nil {
			return all, err
		}
		if len(all) > 0 && r.CommonName == "" { // the first transaction has reported the requested certificate
			done = slices.DeleteFunc(done, func(v pkitypes.Revoked) bool { return v.Already })
		}
		if all = append(all, done...); !again {
			rv.crls.tryRenewCRL(ctx, n)
			return all, nil
		}
	}
	return all, pkitypes.ErrConcurrentChange
}

// revokeSome revokes up to maxRevocationsPerTxn certificates. again is true if more remain, or if a
// concurrent revocation caused a conflict.
func (rv *Revoker) revokeSome(ctx context.Context, who policy.Principal, n *CA, r RevokeRequest, reason int) (done []pkitypes.Revoked, again bool, err error) {
	issuer := certs.KeyDigest(n.Certificate())
	before, err := rv.space.Get(ctx, changedKey(issuer), false) // must be read first, so that every later revocation is noticed
	if err != nil {
		return nil, false, err
	}
	p, err := rv.plan(ctx, n, r, reason)
	if err != nil {
		return nil, false, err
	}
	targets, conditions, puts := p.targets, p.conditions, p.puts
	if !r.Force {
		if err := rv.checkEssential(ctx, n, targets); err != nil {
			return nil, false, err
		}
	}
	deniedMembers, err := rv.deniedMemberRows(ctx, who, evictedMembers(n, targets, reason)...)
	if err != nil {
		return nil, false, err
	}
	puts = append(puts, deniedMembers...)
	if reason == reasonCompromised {
		var certificates [][]byte
		for _, v := range targets {
			if !v.presumed {
				certificates = append(certificates, v.record.DER)
			}
		}
		rows, err := rv.records.compromisedKeyRows(ctx, certificates...)
		if err != nil {
			return nil, false, err
		}
		puts = append(puts, rows...)
	}
	now := rv.now()
	changed := map[string][]string{issuer: nil} // serial numbers by issuer
	by := who.String()
	if r.grant != nil {
		by = r.grant.To
	}
	for _, v := range targets {
		keyUnknown := reason == reasonCompromised && v.record.DER == nil
		if v.expired {
			if err := rv.o.Core.RecordControl(who, actionRevoke, fmt.Sprintf("renewal of the ended certificate %s/%s of %s, %s", issuer, v.serial, v.record.DN, certs.Reasons()[reason])); err != nil {
				return nil, false, err
			}
			renewed := v.record.renewable(n) || v.record.Profile == profileSwarmNode
			if renewed && v.lastOfChain(issuer, targets) {
				done = append(done, pkitypes.Revoked{Serial: v.serial, Subject: v.record.DN, At: now, Reason: certs.Reasons()[reason], Expired: true, KeyUnknown: keyUnknown})
			}
			continue
		}
		out := pkitypes.Revoked{Serial: v.serial, Subject: v.record.DN, At: now, Reason: certs.Reasons()[reason], Presumed: v.presumed && r.CommonName == ""}
		out.KeyUnknown = keyUnknown
		out.Unlinked = n.hasCutoffs() && v.record.via() == viaUnrecorded && r.CommonName == "" && v.serial == targets[0].serial && reason != reasonSuperseded
		if v.existing != nil {
			out.At, out.Reason, out.Already = v.existing.At, certs.Reasons()[v.existing.Reason], true
			out.KeyBlocked = reason == reasonCompromised && v.existing.Reason != reason && !keyUnknown && !v.presumed
			done = append(done, out)
			continue
		}
		from := cmp.Or(v.issuer, issuer)
		changed[from] = append(changed[from], v.serial)
		if err := rv.o.Core.RecordControl(who, actionRevoke, fmt.Sprintf("%s certificate %s/%s of %s, %s", v.record.Profile, from, v.serial, v.record.DN, out.Reason)+r.grant.auditSuffix()); err != nil {
			return nil, false, err
		}
		row, err := putJSON(state.RevokedKey(policy.Certificate{Issuer: from, Serial: v.serial}), revokedRecord{At: now, Reason: reason, By: by})
		if err != nil {
			return nil, false, err
		}
		puts, done = append(puts, row), append(done, out)
	}
	if len(puts) == 0 {
		clear(changed) // no CRL becomes stale
	}
	if puts = append(puts, p.cutoffs...); len(puts) == 0 {
		return done, p.more, nil
	}
	for from, serials := range changed {
		condition, rows, err := rv.crls.noteChange(ctx, from, journalRecord{Serials: serials, At: now, Reason: reason})
		if err != nil {
			return nil, false, err
		}
		conditions, puts = append(conditions, condition), append(puts, rows...)
	}
	ok, err := rv.commit(ctx, who, append(conditions, caspace.Unchanged(changedKey(issuer), caspace.Revision(before))), puts...)
	if err != nil || !ok {
		return nil, !ok, err
	}
	if len(done) > 0 {
		rv.o.Log.Info("revoked certificates", "authority", n.Name, "count", len(done), "reason", certs.Reasons()[reason], "by", by)
	}
	return done, p.more, nil
}

// findTargets finds the certificates that r selects.
func (rv *Revoker) findTargets(ctx context.Context, n *CA, issuer string, r RevokeRequest, reason int) (list []revocationTarget, more bool, err error) {
	given := 0
	for _, is := range []bool{r.Serial != "", r.Certificate != nil, r.CommonName != ""} {
		if is {
			given++
		}
	}
	if given != 1 {
		return nil, false, pkitypes.ErrBadRequest.WithHint("specify exactly one of a serial number, a certificate and a common name")
	}
	if r.CommonName != "" {
		if r.Unrecorded {
			return nil, false, nil
		}
		return rv.findTargetsByName(ctx, n, issuer, r.CommonName, reason, cmp.Or(r.resume, new(string)))
	}
	serial := ""
	if r.Certificate != nil {
		if err := r.Certificate.CheckSignatureFrom(n.Certificate()); err != nil {
			return nil, false, pkitypes.ErrNoSuchCertificate.WithHint("the certificate was issued by %q, not by CA %s", r.Certificate.Issuer, n.Name)
		}
		serial = r.Certificate.SerialNumber.Text(16)
	} else if serial, err = cleanSerial(r.Serial); err != nil {
		return nil, false, err
	}
	data, err := rv.row(ctx, issuedKey(issuer, serial))
	// cfssl, step and Go print serial numbers in decimal. Do not parse short serial numbers as
	// decimal: openssl assigns short serial numbers sequentially, so the decimal value would match
	// a different certificate.
	if decimal, ok := new(big.Int).SetString(serial, 10); err == nil && data == nil && ok && !decimal.IsInt64() {
		if data, err = rv.row(ctx, issuedKey(issuer, decimal.Text(16))); data != nil {
			serial = decimal.Text(16)
		}
	}
	if err != nil {
		return nil, false, err
	}
	v := revocationTarget{serial: serial}
	switch {
	case data == nil && r.Certificate != nil && !r.Certificate.IsCA:
		// The CA signed the certificate, but the cluster was restored from a backup taken before it
		// was recorded.
		v.record = issuedRecord{Profile: viaUnrecorded, Via: viaUnrecorded, DN: printable(r.Certificate.Subject.String()), DER: r.Certificate.Raw}
	case data == nil:
		return nil, false, rv.otherIssuer(ctx, n, serial)
	default:
		if err := json.Unmarshal(data, &v.record); err != nil {
			return nil, false, fmt.Errorf("failed to decode the record of certificate %s: %w", serial, err)
		}
		if v.record.DER == nil && r.Certificate != nil { // an old or imported record; the key may have to be blocked
			v.record.DER = r.Certificate.Raw
		}
	}
	v.existing, err = rv.records.revocation(ctx, issuer, serial)
	return []revocationTarget{v}, false, err
}

// cleanSerial normalizes a hexadecimal serial number. It accepts colons, a 0x prefix, leading zeros
// and openssl's serial= prefix.
func cleanSerial(s string) (string, error) {
	clean := strings.ToLower(strings.NewReplacer(":", "", " ", "").Replace(s))
	if clean = strings.TrimPrefix(strings.TrimPrefix(clean, "serial="), "0x"); clean != "" {
		clean = cmp.Or(strings.TrimLeft(clean, "0"), "0") // openssl ca can start numbering at 00
	}
	if len(clean) == 0 || len(clean) > 40 || strings.Trim(clean, "0123456789abcdef") != "" {
		return "", pkitypes.ErrBadRequest.WithHint("the serial number %q is not hexadecimal; find it with `openssl x509 -noout -serial` or `holdfast cert list`. To revoke by common name use --name, and to revoke by file use --cert", s)
	}
	return clean, nil
}

// otherIssuer returns the error for a serial number that n has not issued. If another CA issued the
// serial number, the hint identifies that CA.
func (rv *Revoker) otherIssuer(ctx context.Context, n *CA, serial string) error {
	all, err := rv.directory.all(ctx, true)
	if err != nil {
		return err
	}
	for _, other := range all {
		if other.Name == n.Name || other.Certificate() == nil {
			continue
		}
		if data, err := rv.row(ctx, issuedKey(certs.KeyDigest(other.Certificate()), serial)); err != nil || data != nil {
			if err == nil {
				err = pkitypes.ErrNoSuchCertificate.WithHint("the serial number belongs to CA %s; run: holdfast cert revoke %s", other.Name, other.Name)
			}
			return err
		}
	}
	return pkitypes.ErrNoSuchCertificate.WithHint("see: holdfast cert list %s. If a recovery has lost its record, revoke it with --cert FILE", n.Name)
}

func parseRevocation(kv *mvcc.KV) (*revokedRecord, error) {
	r := new(revokedRecord)
	return r, caspace.Decode(kv, r)
}

// findTargetsByName finds the unrevoked certificates with the given common name that are unexpired
// or still renewable. For a compromise, it includes revoked certificates whose keys are not blocked
// yet. It moves resume to the first result.
func (rv *Revoker) findTargetsByName(ctx context.Context, n *CA, issuer, name string, reason int, resume *string) (list []revocationTarget, more bool, err error) {
	known := false
	err = rv.records.eachNamed(ctx, issuer, name, *resume, func(serial string, r *issuedRecord) (bool, error) {
		known = true
		over := rv.o.Now().After(r.NotAfter)
		if over {
			ofPod := n.role == policy.RoleClient && r.via() == viaOIDC // numerous, and never renewable
			if ofPod || !n.allowsRenewal() || rv.o.Now().After(n.Policy.RenewableUntil(r.NotAfter)) {
				return true, nil
			}
			l, err := rv.records.chain(ctx, renewalChainOf(policy.Certificate{Issuer: issuer, Serial: serial}, r), false)
			if err != nil || l.Ended {
				return true, err
			}
		}
		old, err := rv.records.revocation(ctx, issuer, serial)
		var blocks []*state.Put
		if err == nil && old != nil && reason == reasonCompromised {
			blocks, err = rv.records.compromisedKeyRows(ctx, r.DER)
		}
		if err != nil || old != nil && blocks == nil {
			return true, err
		}
		if len(list) == maxRevocationsPerTxn {
			more = true
			return false, nil
		}
		// A superseded certificate's chain does not end, so only its revocation prevents its renewal.
		expired := over && old == nil && reason != reasonSuperseded
		list = append(list, revocationTarget{serial: serial, record: *r, existing: old, expired: expired})
		*resume = list[0].serial
		return true, nil
	})
	if err == nil && !known {
		lost := "revoke it with --cert FILE"
		if n.hasCutoffs() {
			lost = "run `holdfast access remove NAME --unrecorded`"
		}
		err = pkitypes.ErrNoSuchCertificate.WithHint("%s has not issued a certificate with the common name %q; see: holdfast cert list %s. If a recovery has lost its record, %s", n.Name, name, n.Name, lost)
	}
	return list, more, err
}

// isValid reports whether a certificate is recorded, and has neither expired nor been revoked.
func (rv *Revoker) isValid(ctx context.Context, issuer, serial string, r *issuedRecord) (bool, error) {
	if rv.o.Now().After(r.NotAfter) || r.via() == viaUnrecorded {
		return false, nil
	}
	old, err := rv.records.revocation(ctx, issuer, serial)
	return err == nil && old == nil, err
}

// checkEssential returns an error if the revocation would remove the last admin certificate or
// break quorum.
func (rv *Revoker) checkEssential(ctx context.Context, n *CA, targets []revocationTarget) error {
	gone := map[string]bool{}
	for _, v := range targets {
		gone[v.serial] = gone[v.serial] || v.existing == nil
	}
	if len(gone) == 0 || n.Mode != pkitypes.ModeRole {
		return nil
	}
	var issuers []string
	own, err := rv.directory.generations(ctx, rv.own.roleCA(Roles()[n.role]))
	if err != nil {
		return err
	}
	for _, g := range own {
		issuers = append(issuers, certs.KeyDigest(g.Certificate()))
	}
	switch n.role {
	case policy.RoleAdmin:
		return rv.checkLastAdmin(ctx, issuers, gone)
	case policy.RoleMember:
		return rv.checkMajority(ctx, issuers, gone)
	}
	return nil
}

func (rv *Revoker) checkLastAdmin(ctx context.Context, issuers []string, gone map[string]bool) error {
	left := false
	for _, issuer := range issuers {
		err := rv.records.eachIssued(ctx, issuer, func(serial string, r *issuedRecord) (bool, error) {
			if gone[serial] {
				return true, nil
			}
			var err error
			left, err = rv.isValid(ctx, issuer, serial, r)
			return !left, err
		})
		if err != nil || left {
			return err
		}
	}
	return pkitypes.ErrLastAdmin.WithHint("issue another admin certificate first (holdfast cert issue admin --name NAME), or use --force; each member issues a new admin certificate for its own host within a minute")
}

func heldBySpan(member uint64) storage.Span {
	return caspace.Prefix(fmt.Sprintf("%s%016x/", caspace.HeldByRows, member))
}

func parseHeldBy(key []byte) (c policy.Certificate, member uint64, ok bool) {
	parts := strings.Split(strings.TrimPrefix(string(key), caspace.HeldByRows), "/")
	if len(parts) != 3 {
		return c, 0, false
	}
	member, err := strconv.ParseUint(parts[0], 16, 64)
	return policy.Certificate{Issuer: parts[1], Serial: parts[2]}, member, err == nil
}
