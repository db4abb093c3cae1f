package certindex

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const (
	// searchStep is the maximum number of index entries that one search request examines.
	searchStep = 50_000
	// chainRadius is the number of predecessors, and of successors, in a Lineage.
	chainRadius = 10
)

// ExpiryOptions configures an Expiry. All fields are required.
type ExpiryOptions struct {
	Space   caspace.Space
	Decode  func(policy.Certificate, *mvcc.KV) (Certificate, error)
	Step    int // rows that one request adds to the index
	MaxLive int // the most renewals of one certificate that can be valid at once
}

// Expiry orders the certificates of all issuers by expiry. It is safe for concurrent use.
type Expiry struct {
	gate
	o     ExpiryOptions
	index *expiryIndex
}

// NewExpiry returns an index that has not read any row yet.
func NewExpiry(o ExpiryOptions) *Expiry {
	x := &Expiry{o: o}
	x.gate = gate{space: o.Space, lock: make(chan struct{}, 1), drop: func() { x.index = nil }}
	return x
}

// withIndex calls use with an index that includes every acknowledged write. If one step is not
// enough to update the index, withIndex returns the progress instead.
func (x *Expiry) withIndex(ctx context.Context, use func(*expiryIndex)) (progress *pkitypes.Indexing, err error) {
	err = x.with(ctx, func(ctx context.Context, revision int64) (err error) {
		for range 2 {
			if x.index == nil {
				if x.index, err = newExpiryIndex(ctx, x.o); err != nil {
					return err
				}
			}
			switch ready, err := x.index.advance(ctx, revision, x.o.Step); {
			case errors.Is(err, errIndexStale):
				x.index = nil
			case err != nil:
				return err
			case !ready:
				progress = &pkitypes.Indexing{Done: x.index.done, Total: max(x.index.done, x.index.total)}
				return nil
			default:
				use(x.index)
				return nil
			}
		}
		return pkitypes.ErrConcurrentChange
	})
	return progress, err
}

// window is a range of the orders of some classes.
type window struct {
	from, to position
	classes  []class
	step     int // see mergeOrders
}

func windowOf(name pkitypes.Window, now time.Time) window {
	// A certificate is valid up to and including the instant notAfter.
	valid := position{notAfter: now.Add(time.Second - 1).Unix()}
	w := window{
		from: position{notAfter: math.MinInt64}, to: position{notAfter: math.MaxInt64}, step: -1,
		classes: []class{classUnrenewed, classRenewed, classReplaced, classAutomatic},
	}
	switch name {
	case pkitypes.WindowWeek:
		w.from, w.to, w.step = valid, position{notAfter: valid.notAfter + 7*24*3600}, 1
	case pkitypes.WindowMonth:
		w.from, w.to, w.step = valid, position{notAfter: valid.notAfter + 30*24*3600}, 1
	case pkitypes.WindowValid:
		w.from, w.step = valid, 1
	case pkitypes.WindowExpired:
		w.to = valid
	case pkitypes.WindowRevoked:
		w.classes = []class{classRevoked}
	case pkitypes.WindowAll:
		w.classes = append(w.classes, classRevoked)
	}
	return w
}

// resume narrows w to the part that begins at the cursor from.
func (w *window) resume(from string) error {
	if from == "" {
		return nil
	}
	parts := strings.Split(from, ".")
	notAfter, err := strconv.ParseInt(parts[0], 10, 64)
	if err != nil || len(parts) != 3 {
		return pkitypes.ErrBadRequest.WithHint("the position in the list is malformed; start at the first page")
	}
	p := position{notAfter, parts[1], parts[2]}
	if w.step > 0 && p.compare(w.from) > 0 {
		w.from = p
	}
	if p.issuer += "\x00"; w.step < 0 && p.compare(w.to) < 0 {
		w.to = p
	}
	return nil
}

func (p position) cursor() string { return fmt.Sprintf("%d.%s.%s", p.notAfter, p.serial, p.issuer) }

// orders returns the orders of the given issuers and classes.
func (x *expiryIndex) orders(issuers []string, classes []class) (list []*expiryOrder) {
	for _, digest := range issuers {
		if i := x.issuers[digest]; i != nil {
			for _, c := range classes {
				list = append(list, &i.orders[c])
			}
		}
	}
	return list
}

func (x *expiryIndex) counts(issuers []string, now time.Time) map[pkitypes.Window]pkitypes.WindowCount {
	counts := map[pkitypes.Window]pkitypes.WindowCount{}
	for _, name := range pkitypes.Windows() {
		var sum pkitypes.WindowCount
		w := windowOf(name, now)
		for _, c := range w.classes {
			for _, o := range x.orders(issuers, []class{c}) {
				n := o.count(w.from, w.to)
				if sum.All += n; c == classUnrenewed {
					sum.Unrenewed += n
				}
			}
		}
		counts[name] = sum
	}
	return counts
}

// minSerialPrefix keeps short names such as "db" from matching the start of random serial numbers.
const minSerialPrefix = 6

// Query selects a page of certificates.
type Query struct {
	window       window
	now          time.Time
	limit        int
	text, serial string // the search, in the forms that names and serial numbers have in the index
}

// NewQuery validates q. serial is the search as a serial number, or "" if it is not one.
func NewQuery(q pkitypes.CertificateQuery, serial string, now time.Time) (Query, error) {
	if !slices.Contains(pkitypes.Windows(), q.Window) || q.Limit < 1 || q.Limit > pkitypes.MaxListed {
		return Query{}, pkitypes.ErrBadRequest.WithHint("the window must be one of %v, and the limit must be between 1 and %d", pkitypes.Windows(), pkitypes.MaxListed)
	}
	w := windowOf(q.Window, now)
	if q.Unrenewed {
		w.classes = slices.DeleteFunc(w.classes, func(c class) bool { return c != classUnrenewed })
	}
	err := w.resume(q.From)
	return Query{w, now, q.Limit, strings.ToLower(strings.TrimSpace(q.Search)), serial}, err
}

// Matches reports whether the search of q selects c.
func (q Query) Matches(c pkitypes.ListedCertificate) bool {
	return q.matches(c.Serial, searchText(c.Subject, c.CommonName, c.Names))
}

func (q Query) matches(serial, text string) bool {
	// A wildcard covers one label, so a search for a host also finds the wildcard of its domain.
	if _, domain, _ := strings.Cut(q.text, "."); domain != "" && strings.Contains(text, "*."+domain) {
		return true
	}
	return strings.Contains(text, q.text) || serial == q.serial || len(q.serial) >= minSerialPrefix && strings.HasPrefix(serial, q.serial)
}

// A Match is what a request keeps of an index entry after it has released the lock.
type Match struct {
	Name    policy.Certificate
	Renewal pkitypes.Renewal
}

func (e *indexEntry) match() Match { return Match{e.name(), e.class.renewal()} }

// Page returns a page without its certificates, and the candidates for them among the certificates
// of issuers. The index omits long names, so the caller must check each candidate with q.Matches.
// Once the index is built, the cost depends on the length of the page and on the number of issuers.
func (x *Expiry) Page(ctx context.Context, q Query, issuers []string) (page pkitypes.CertificatePage, found []Match, err error) {
	page.Indexing, err = x.withIndex(ctx, func(index *expiryIndex) {
		page.Counts = index.counts(issuers, q.now)
		w, seen := q.window, 0
		for e := range mergeOrders(index.orders(issuers, w.classes), w.from, w.to, w.step) {
			selected := e.text == "" || q.matches(e.serial, e.text)
			if seen++; seen > searchStep || selected && len(found) == q.limit {
				page.Next = e.position().cursor()
				return
			}
			if selected {
				found = append(found, e.match())
			}
		}
	})
	return page, found, err
}

// Lineage returns the neighbors of c in its renewal chain, including c, and the certificate that has
// replaced c, if any. It sets the fields Indexing, Renewal, Earlier and Later of out.
func (x *Expiry) Lineage(ctx context.Context, c policy.Certificate, out *pkitypes.CertificateDetails) (chain, replacement []Match, err error) {
	out.Indexing, err = x.withIndex(ctx, func(index *expiryIndex) {
		e := index.find(c)
		if e == nil {
			return
		}
		if out.Renewal = e.class.renewal(); e.class == classReplaced {
			replacement = []Match{index.replacements(e.names).of(e).match()}
		}
		if e.chain == nil {
			return
		}
		all := e.chain.entries
		at := slices.Index(all, e)
		out.Earlier, out.Later = max(0, at-chainRadius), max(0, len(all)-1-at-chainRadius)
		for _, other := range all[out.Earlier : len(all)-out.Later] {
			chain = append(chain, other.match())
		}
	})
	return chain, replacement, err
}
