package authority

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
)

const (
	// indexIdle is how long an unused index is kept. The history that updates the index is retained
	// for about as long.
	indexIdle = 5 * time.Minute
	// searchStep is the maximum number of index entries that one search request examines.
	searchStep = 50_000
)

// Listing lists the certificates of all CAs in the order of their expiry times. It builds an index
// in memory on first use, updates the index on each later use, and drops the index when it is idle.
type Listing struct {
	*base
	directory *Directory
	records   *records
	inventory *Inventory
	uses      *Usage
	step      int // rows that one request adds to the index

	lock  chan struct{} // guards the following fields; unlike a mutex, it lets a canceled request leave
	index *expiryIndex
	idle  *time.Timer
}

// withIndex calls use with an index that includes every acknowledged write. If one step is not
// enough to update the index, withIndex returns the progress instead.
func (l *Listing) withIndex(ctx context.Context, use func(*expiryIndex)) (*pkitypes.Indexing, error) {
	current, err := l.space.Range(ctx, caspace.Key([]byte(caspace.ClusterRotationRow)), false) // any key yields the revision
	if err != nil {
		return nil, err
	}
	ctx = turns.With(ctx, nil) // the lock admits one caller, who must not wait for a turn
	select {
	case l.lock <- struct{}{}:
		defer func() { <-l.lock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if l.idle == nil {
		l.idle = time.AfterFunc(indexIdle, l.dropIndex)
	}
	l.idle.Reset(indexIdle)
	for range 2 {
		if l.index == nil {
			if l.index, err = newExpiryIndex(ctx, l.base); err != nil {
				return nil, err
			}
		}
		switch ready, err := l.index.advance(ctx, current.Revision, l.step); {
		case errors.Is(err, errIndexStale):
			l.index = nil
		case err != nil:
			return nil, err
		case !ready:
			return &pkitypes.Indexing{Done: l.index.done, Total: max(l.index.done, l.index.total)}, nil
		default:
			use(l.index)
			return nil, nil
		}
	}
	return nil, pkitypes.ErrConcurrentChange
}

func (l *Listing) dropIndex() {
	l.lock <- struct{}{}
	l.index = nil
	<-l.lock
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
func (x *expiryIndex) orders(issuers issuerSet, classes []class) (list []*expiryOrder) {
	for digest := range issuers {
		if i := x.issuers[digest]; i != nil {
			for _, c := range classes {
				list = append(list, &i.orders[c])
			}
		}
	}
	return list
}

func (x *expiryIndex) counts(issuers issuerSet, now time.Time) map[pkitypes.Window]pkitypes.WindowCount {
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

// A needle is the text of a search, in the forms that names and serial numbers have in the index.
type needle struct{ text, serial string }

func newNeedle(text string) needle {
	n := needle{text: strings.ToLower(strings.TrimSpace(text))}
	if serial, err := cleanSerial(n.text); err == nil {
		n.serial = serial
	}
	return n
}

// minSerialPrefix keeps short names such as "db" from matching the start of random serial numbers.
const minSerialPrefix = 6

func (n needle) matches(serial, text string) bool {
	return strings.Contains(text, n.text) || serial == n.serial || len(n.serial) >= minSerialPrefix && strings.HasPrefix(serial, n.serial)
}

// A match is what a request keeps of an index entry after it has released the lock.
type match struct {
	name    policy.Certificate
	renewal pkitypes.Renewal
}

func (e *indexEntry) match() match { return match{e.name(), e.class.renewal()} }

// Page returns a page of certificates. Once the index is built, the cost of a page depends on its
// length and on the number of CAs. A search examines at most searchStep certificates per page.
func (l *Listing) Page(ctx context.Context, q pkitypes.CertificateQuery) (*pkitypes.CertificatePage, error) {
	if !slices.Contains(pkitypes.Windows(), q.Window) || q.Limit < 1 || q.Limit > pkitypes.MaxListed {
		return nil, pkitypes.ErrBadRequest.WithHint("the window must be one of %v, and the limit must be between 1 and %d", pkitypes.Windows(), pkitypes.MaxListed)
	}
	now := l.o.Now()
	w := windowOf(q.Window, now)
	if err := w.resume(q.From); err != nil {
		return nil, err
	}
	if q.Unrenewed {
		w.classes = slices.DeleteFunc(w.classes, func(c class) bool { return c != classUnrenewed })
	}
	issuers, err := l.directory.issuers(ctx, q.Authority)
	if err != nil {
		return nil, err
	}
	out, search := &pkitypes.CertificatePage{Certificates: []pkitypes.ListedCertificate{}}, newNeedle(q.Search)
	var found []match
	out.Indexing, err = l.withIndex(ctx, func(x *expiryIndex) {
		out.Counts = x.counts(issuers, now)
		seen := 0
		for e := range mergeOrders(x.orders(issuers, w.classes), w.from, w.to, w.step) {
			selected := e.text == "" || search.matches(e.serial, e.text)
			if seen++; seen > searchStep || selected && len(found) == q.Limit {
				out.Next = e.position().cursor()
				return
			}
			if selected {
				found = append(found, e.match())
			}
		}
	})
	if err != nil {
		return nil, err
	}
	list, err := l.describeAll(ctx, issuers, found)
	for _, c := range list {
		if search.matches(c.Serial, searchText(c.Subject, c.CommonName, c.Names)) {
			out.Certificates = append(out.Certificates, c)
		}
	}
	return out, cmp.Or(err, ctx.Err())
}
