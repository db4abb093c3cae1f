package certindex

import (
	"cmp"
	"context"
	"hash/maphash"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const (
	// maxIndexed bounds the memory of the index.
	maxIndexed = 2_000_000
	// maxSearchText is the length above which the names of a certificate are not kept in memory.
	maxSearchText = 256
)

var errIndexFull = fault.New(fault.Exhausted, "there are too many certificates to sort by expiry").
	WithHint("list the certificates with `holdfast cert list`")

// RenewalSlack is how much earlier than its predecessor a renewal may expire and still count. A CA
// cannot backdate a certificate beyond its own creation, which can shorten the renewal of that
// certificate by up to an hour. The members' clocks also differ.
const RenewalSlack = 2 * time.Hour

// Certificate is what the expiry index needs from the record of a certificate.
type Certificate struct {
	DN, CommonName     string
	Hosts              []string
	NotAfter, WarnFrom time.Time
	Chain              string // ISSUER/SERIAL of the first certificate, if this one is a renewal
	Sequence           Sequence
	Names              []byte // equal for certificates that can replace each other
	Automatic          bool   // the cluster renews the certificate
}

// A Sequence orders the certificates of a renewal chain, and is zero for the first. The revision only
// breaks ties, because an import and a restore write records in any order.
type Sequence struct{ Issued, Revision int64 }

// Compare returns a negative number if s precedes other, and a positive number if it follows.
func (s Sequence) Compare(other Sequence) int {
	return cmp.Or(cmp.Compare(s.Issued, other.Issued), cmp.Compare(s.Revision, other.Revision))
}

// A class is the state of an indexed certificate that does not depend on the time.
type class uint8

const (
	classNew class = iota // not in any order yet
	classUnrenewed
	classRenewed
	classReplaced
	classAutomatic
	classRevoked
	classes
)

func (c class) renewal() pkitypes.Renewal {
	return [classes]pkitypes.Renewal{
		classUnrenewed: pkitypes.Unrenewed, classRenewed: pkitypes.Renewed, classReplaced: pkitypes.Replaced, classAutomatic: pkitypes.Automatic,
	}[c]
}

// indexEntry is a certificate in the index.
type indexEntry struct {
	issuer   *issuerIndex
	serial   string
	text     string // see searchText; empty if it is longer than maxSearchText
	notAfter int64
	warning  int64 // length of the warning period in seconds
	sequence Sequence
	chain    *indexedChain // nil if the certificate is alone in its chain
	names    uint64        // hash of Certificate.Names
	sibling  *indexEntry   // the next certificate with the same value of names

	class              class
	revoked, automatic bool
}

func (e *indexEntry) position() position { return position{e.notAfter, e.serial, e.issuer.digest} }

func (e *indexEntry) name() policy.Certificate {
	return policy.Certificate{Issuer: e.issuer.digest, Serial: e.serial}
}

// issuerIndex holds the certificates of one issuer key.
type issuerIndex struct {
	digest  string
	entries map[string]*indexEntry // by serial number
	orders  [classes]expiryOrder
}

// indexedChain is a renewal chain. Unlike the row of a chain, it includes expired certificates.
type indexedChain struct{ entries []*indexEntry } // oldest first

// renewed applies the rule of authority.Expirations.renewed to e.
func (e *indexEntry) renewed() bool {
	if e.chain == nil {
		return false
	}
	for _, later := range slices.Backward(e.chain.entries) {
		if later == e || !later.revoked && e.notAfter-later.notAfter <= int64(RenewalSlack.Seconds()) {
			return later != e
		}
	}
	return false
}

// expiryIndex orders the certificates of all issuers by expiry. It is not safe for concurrent use.
type expiryIndex struct {
	o           ExpiryOptions
	rows        [2]followedRows
	done, total int64 // certificates read, and stored at the start
	seed        maphash.Seed

	issuers    map[string]*issuerIndex
	chains     map[policy.Certificate]*indexedChain // by the first certificate
	siblings   map[uint64]*indexEntry               // the first certificate with each value of names
	unrecorded map[policy.Certificate]bool          // revocations whose certificate has no entry
	changed    map[uint64]bool                      // values of names whose certificates may be in the wrong class
}

func newExpiryIndex(ctx context.Context, o ExpiryOptions) (*expiryIndex, error) {
	issued := caspace.Prefix(caspace.IssuedRows)
	revoked := caspace.Prefix(caspace.RevokedRows)
	page, err := o.Space.Range(ctx, mvcc.Query{Span: issued, CountOnly: true}, true)
	if err != nil {
		return nil, err
	}
	if page.Count > maxIndexed {
		return nil, errIndexFull
	}
	x := &expiryIndex{
		o: o, total: page.Count, seed: maphash.MakeSeed(), issuers: map[string]*issuerIndex{}, chains: map[policy.Certificate]*indexedChain{},
		siblings: map[uint64]*indexEntry{}, unrecorded: map[policy.Certificate]bool{}, changed: map[uint64]bool{},
	}
	x.rows = [...]followedRows{{issued, issued.Start, page.Revision, x.addIssued}, {revoked, revoked.Start, page.Revision, x.addRevoked}}
	return x, nil
}

// advance brings the index up to revision, and reports whether budget rows were enough for that.
// After errIndexStale, the index must be discarded. After any other error, it can be advanced again.
func (x *expiryIndex) advance(ctx context.Context, revision int64, budget int) (ready bool, err error) {
	for i := range x.rows {
		for f := &x.rows[i]; f.behind(revision); {
			if budget <= 0 {
				return false, nil
			}
			n, err := f.step(ctx, x.o.Space, revision, min(budget, scanPage))
			if err != nil {
				return false, err
			}
			budget -= n
		}
	}
	budget *= 10 // classifying a certificate is much cheaper than reading it
	for names := range x.changed {
		if budget <= 0 {
			return false, nil
		}
		budget -= x.classify(names)
		delete(x.changed, names)
	}
	x.changed = map[uint64]bool{} // an emptied map keeps its memory, and is slow to iterate
	return true, nil
}

func parseName(text string) policy.Certificate {
	issuer, serial, _ := strings.Cut(text, "/")
	return policy.Certificate{Issuer: issuer, Serial: serial}
}

func (x *expiryIndex) find(c policy.Certificate) *indexEntry {
	if i := x.issuers[c.Issuer]; i != nil {
		return i.entries[c.Serial]
	}
	return nil
}

func (x *expiryIndex) addIssued(kv *mvcc.KV) error {
	c := parseName(string(kv.Key[len(caspace.IssuedRows):]))
	if x.find(c) != nil {
		return nil // a record never changes
	}
	if x.done >= maxIndexed {
		return errIndexFull
	}
	r, err := x.o.Decode(c, kv)
	if err != nil {
		return err
	}
	if x.issuers[c.Issuer] == nil {
		x.issuers[c.Issuer] = &issuerIndex{digest: c.Issuer, entries: map[string]*indexEntry{}}
	}
	e := &indexEntry{
		issuer: x.issuers[c.Issuer], serial: strings.Clone(c.Serial), notAfter: r.NotAfter.Unix(), warning: r.NotAfter.Unix() - r.WarnFrom.Unix(),
		sequence: r.Sequence, names: maphash.Bytes(x.seed, r.Names),
		revoked: x.unrecorded[c], automatic: r.Automatic,
	}
	if text := searchText(r.DN, r.CommonName, r.Hosts); len(text) <= maxSearchText {
		e.text = text
	}
	delete(x.unrecorded, c)
	e.issuer.entries[e.serial] = e
	e.sibling, x.siblings[e.names] = x.siblings[e.names], e
	x.done++
	x.addToChain(e, r.Chain)
	x.changed[e.names] = true
	return nil
}

// searchText returns the names of a certificate in lower case, each followed by a line break.
func searchText(dn, commonName string, hosts []string) string {
	text := dn + "\n"
	for _, name := range append([]string{commonName}, hosts...) {
		if !strings.Contains(dn, name) {
			text += name + "\n"
		}
	}
	return strings.ToLower(text)
}

// addToChain adds e to the chain with the given name, or to its own chain if the name is empty. The
// certificates of a chain can arrive in any order.
func (x *expiryIndex) addToChain(e *indexEntry, name string) {
	first := e.name()
	if name != "" {
		first = parseName(name)
	}
	l := x.chains[first]
	if l == nil && name == "" {
		return
	}
	if l == nil {
		l = &indexedChain{}
		x.chains[first] = l
		if head := x.find(first); head != nil && head != e && head.chain == nil {
			head.chain, l.entries = l, []*indexEntry{head}
		}
	}
	at, _ := slices.BinarySearchFunc(l.entries, e, func(a, b *indexEntry) int {
		return cmp.Or(a.sequence.Compare(b.sequence), a.position().compare(b.position()))
	})
	e.chain, l.entries = l, slices.Insert(l.entries, at, e)
	x.predecessorsChanged(l.entries[:at])
}

// predecessorsChanged marks the certificates whose class may depend on the certificate that follows
// earlier in its chain: those that earlier does not renew, and those that the chain replaces.
func (x *expiryIndex) predecessorsChanged(earlier []*indexEntry) {
	if len(earlier) > 0 {
		x.changed[earlier[0].names] = true
	}
	var latest int64
	for _, e := range slices.Backward(earlier[max(0, len(earlier)-x.o.MaxLive):]) {
		if !e.revoked && e.notAfter > latest {
			x.changed[e.names], latest = true, e.notAfter
		}
	}
}

func (x *expiryIndex) addRevoked(kv *mvcc.KV) error {
	c := parseName(string(kv.Key[len(caspace.RevokedRows):]))
	e := x.find(c)
	if e == nil {
		x.unrecorded[c] = true
		return nil
	}
	if e.revoked, x.changed[e.names] = true, true; e.chain != nil {
		x.predecessorsChanged(e.chain.entries[:slices.Index(e.chain.entries, e)])
	}
	return nil
}

// replacements holds the two longest-lived certificates that can replace others with the same names.
// Two are needed because a certificate does not replace its own renewals. Either may be nil.
type replacements [2]*indexEntry

// replacements applies the rule of authority.Expirations.replaced to all certificates with the given names.
func (x *expiryIndex) replacements(names uint64) (r replacements) {
	for e := x.siblings[names]; e != nil; e = e.sibling {
		switch {
		case e.sequence != Sequence{}, e.revoked && !e.renewed():
		case r[0] == nil || e.notAfter > r[0].notAfter:
			r = replacements{e, r[0]}
		case r[1] == nil || e.notAfter > r[1].notAfter:
			r[1] = e
		}
	}
	return r
}

// of returns the certificate that replaces e, or nil.
func (r replacements) of(e *indexEntry) *indexEntry {
	for _, other := range r {
		if other != nil && other.notAfter-e.notAfter > e.warning && (e.chain == nil || other.chain != e.chain) {
			return other
		}
	}
	return nil
}

// classify moves the certificates with the given names to the orders of their classes, and returns
// the number of moves.
func (x *expiryIndex) classify(names uint64) (moved int) {
	replacement := x.replacements(names)
	for e := x.siblings[names]; e != nil; e = e.sibling {
		c := classUnrenewed
		switch {
		case e.revoked:
			c = classRevoked
		case e.renewed():
			c = classRenewed
		case replacement.of(e) != nil:
			c = classReplaced
		case e.automatic:
			c = classAutomatic
		}
		if c == e.class {
			continue
		}
		if e.class != classNew {
			e.issuer.orders[e.class].remove(e)
		}
		e.class = c
		e.issuer.orders[c].insert(e)
		moved++
	}
	return moved
}
