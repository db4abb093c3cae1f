package crlwatch

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

// The reasons why a certificate does not pass.
var (
	ErrRevoked = fault.New(fault.Denied, "the certificate is revoked")
	// ErrForeign is returned for an issuer whose revocations are not followed.
	ErrForeign = fault.New(fault.Denied, "the certificate is of an authority whose revocations are not followed here")
	// ErrSilent is returned while nothing was heard of the cluster for too long.
	ErrSilent = fault.New(fault.Unavailable, "the Holdfast cluster does not answer, so it is not known whether the certificate is revoked")
)

const (
	// Limit is how long an answer of the cluster counts, by default.
	Limit = 30 * time.Second

	pollEvery  = 400 * time.Millisecond // between two looks at a list; most answers are "not modified"
	trustEvery = time.Minute            // between two looks at the names and certificates of an authority
	pauseAfter = time.Second            // after a failure
)

// Source reads the lists of one authority. *adminclient.Lister is one.
type Source interface {
	Trust(ctx context.Context) (pkitypes.Trust, error)
	List(ctx context.Context, name string, known adminclient.ListVersion) (der []byte, now adminclient.ListVersion, err error)
	Close()
}

// Options configure a Follower. All fields are required but Changed.
type Options struct {
	// Origins say where each authority is. They are called before each look, because members come and go.
	Origins []func() (pkitypes.Origin, error)
	Open    func(pkitypes.Origin) Source
	Limit   time.Duration
	Now     func() time.Time // with a monotonic clock
	Log     *slog.Logger
	Changed func() // called when certificates were revoked
}

// Follower knows what some authorities have revoked. Safe for concurrent use.
type Follower struct {
	o       Options
	started time.Time

	mu      sync.RWMutex
	issuers map[string]*issuer // by ca.KeyDigest
	reasons []error            // why an authority does not answer now, by the index of Origins; nil: it does
}

// issuer is what is known of an issuing certificate.
type issuer struct {
	*list           // the full one
	delta *list     // nil: none was read
	later serials   // from delta lists, and not in the full one
	from  int       // index of Origins
	heard time.Time // when a member last confirmed that these are all
}

// New returns a Follower. Run lets it follow.
func New(o Options) *Follower {
	f := &Follower{o: o, started: o.Now(), issuers: map[string]*issuer{}, reasons: make([]error, len(o.Origins))}
	for i := range f.reasons {
		f.reasons[i] = errStarting
	}
	return f
}

var errStarting = fault.New(fault.Unavailable, "no member was reached yet")

// Run follows until ctx ends. It calls ready when each authority has answered, or has failed to once.
func (f *Follower) Run(ctx context.Context, ready func()) {
	var first, work sync.WaitGroup
	first.Add(len(f.o.Origins))
	for i := range f.o.Origins {
		work.Go(func() { f.follow(ctx, i, sync.OnceFunc(first.Done)) })
	}
	first.Wait()
	if ctx.Err() == nil {
		ready()
	}
	work.Wait()
}

// Check returns nil if a certificate is not revoked, as far as a cluster that answered within the limit knows.
func (f *Follower) Check(c policy.Certificate) error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	now := f.o.Now()
	i := f.issuers[c.Issuer]
	if i == nil {
		if slices.ContainsFunc(f.reasons, func(why error) bool { return why != nil }) { // the issuer may be of an authority that was not reached yet
			return silent(now.Sub(f.started))
		}
		return ErrForeign
	}
	if i.serials.has(c.Serial) || i.later.has(c.Serial) {
		return ErrRevoked
	}
	if i.heard.IsZero() {
		return silent(now.Sub(f.started))
	}
	if since := now.Sub(i.heard); since > f.o.Limit {
		return silent(since)
	}
	return nil
}

// silent returns ErrSilent. The reason is in the log only: clients see this text.
func silent(since time.Duration) error {
	return ErrSilent.WithHint("no answer for %s", since.Round(time.Second))
}

// CheckLeaf does the same for a certificate whose issuer is found by its signature.
func (f *Follower) CheckLeaf(cert *x509.Certificate) error {
	f.mu.RLock()
	var named []*x509.Certificate
	for _, i := range f.issuers {
		if certs.SameName(i.cert.RawSubject, cert.RawIssuer) {
			named = append(named, i.cert)
		}
	}
	f.mu.RUnlock()
	for _, issuer := range named {
		if cert.CheckSignatureFrom(issuer) == nil {
			return f.Check(certs.Name(cert, issuer))
		}
	}
	return f.Check(policy.Certificate{}) // of no issuer that is known
}

// link is what is known of one authority.
type link struct {
	at     int // index of Origins
	origin pkitypes.Origin
	source Source
	lists  map[string]known // by name
}

// known is the list that was last served under a name.
type known struct {
	version adminclient.ListVersion
	signer  string // ca.KeyDigest
	delta   adminclient.ListVersion
	base    string // of that delta list
}

// follow reads the lists of one authority.
func (f *Follower) follow(ctx context.Context, at int, looked func()) {
	l := &link{at: at, lists: map[string]known{}}
	for ctx.Err() == nil {
		if err := f.session(ctx, l, looked); err != nil {
			f.report(ctx, at, err)
			looked()
			wait.For(ctx, pauseAfter)
		}
	}
	looked()
	if l.source != nil {
		l.source.Close()
	}
}

// report keeps the reason of a failure, and logs each once.
func (f *Follower) report(ctx context.Context, at int, err error) {
	if ctx.Err() != nil {
		return
	}
	f.mu.Lock()
	before := f.reasons[at]
	f.reasons[at] = err
	f.mu.Unlock()
	switch {
	case err != nil && (before == nil || before.Error() != err.Error()):
		f.o.Log.Warn("revocations cannot be followed now; if that lasts, clients are refused", "limit", f.o.Limit, "error", err, "hint", fault.From(err).Hint)
	case err == nil && before != nil:
		f.o.Log.Info("following revocations", "authority", at+1)
	}
}

// session follows an authority for trustEvery, or until something fails.
func (f *Follower) session(ctx context.Context, l *link, looked func()) error {
	origin, err := f.o.Origins[l.at]()
	if err != nil {
		return err
	}
	if l.source == nil || !reflect.DeepEqual(origin, l.origin) {
		if l.source != nil {
			l.source.Close()
		}
		l.origin, l.source = origin, f.o.Open(origin)
	}
	trust, err := l.source.Trust(ctx)
	if err != nil {
		return err
	}
	if len(trust.Lists) == 0 {
		return errEarlier
	}
	certificates, err := certs.ParseCertificates([]byte(trust.CA))
	if err != nil {
		return fmt.Errorf("the certificates of %s: %w", origin.Authority, err)
	}
	for end := f.o.Now().Add(trustEvery); f.o.Now().Before(end) && ctx.Err() == nil; wait.For(ctx, pollEvery) {
		if now, err := f.o.Origins[l.at](); err == nil && !reflect.DeepEqual(now, origin) {
			return nil // members have changed, or another cluster has taken over
		}
		var signers []string
		for _, name := range trust.Lists {
			before := l.lists[name]
			if err := f.update(ctx, l, name, slices.Contains(trust.Deltas, name), certificates); err != nil {
				return fmt.Errorf("the revocation list of %s: %w", name, err)
			}
			if signer := l.lists[name].signer; before.signer != "" && before.signer != signer {
				return nil // the authority was replaced: the names have changed
			}
			signers = append(signers, l.lists[name].signer)
		}
		f.keepOnly(l.at, signers)
		f.report(ctx, l.at, nil)
		looked()
	}
	return nil
}

// update reads what is new of the lists of a name. With delta lists, it reads the full one only when their base changes.
func (f *Follower) update(ctx context.Context, l *link, name string, deltas bool, certificates []*x509.Certificate) error {
	now := l.lists[name]
	defer func() { l.lists[name] = now }()
	if !deltas {
		err := f.updateFull(ctx, l, name, &now, certificates)
		if err == nil {
			f.confirm(now.signer)
		}
		return err
	}
	der, version, err := l.source.List(ctx, name+pkitypes.DeltaSuffix, now.delta)
	if err != nil {
		return err
	}
	if der != nil {
		delta, err := parseList(der, certificates)
		if err != nil {
			return err
		}
		if delta.base == nil {
			return errKind
		}
		complete, err := f.add(delta) // at once: the full list may take seconds
		if err != nil {
			return err
		}
		// Numbers alone do not show that another base fits: a restored cluster uses them again.
		if !complete || now.signer != certs.KeyDigest(delta.cert) || now.base != delta.base.String() {
			if err := f.updateFull(ctx, l, name, &now, certificates); err != nil {
				return err
			}
			if complete, err = f.add(delta); !complete || now.signer != certs.KeyDigest(delta.cert) {
				return cmp.Or(err, error(errBase))
			}
		}
		now.delta, now.base = version, delta.base.String()
	}
	f.confirm(now.signer)
	return nil
}

// updateFull reads the full list of a name, if it is not the known one.
func (f *Follower) updateFull(ctx context.Context, l *link, name string, now *known, certs []*x509.Certificate) error {
	der, version, err := l.source.List(ctx, name, now.version)
	if err != nil || der == nil {
		return err
	}
	signer, err := f.take(l.at, der, certs)
	if err == nil {
		*now = known{version: version, signer: signer}
	}
	return err
}

var (
	errEarlier = fault.New(fault.Unsupported, "the member is of an earlier release, which does not say what its revocation lists are").WithHint("upgrade the cluster first")
	errSigner  = fault.New(fault.Unavailable, "it is not signed by an authority of yours")
	errOlder   = fault.New(fault.Unavailable, "the member has an older one than is known already")
	errKind    = fault.New(fault.Unavailable, "a delta list came for a full one, or the other way round")
	errBase    = fault.New(fault.Unavailable, "the delta list does not fit the full one")
)

// take puts a full list in force, and returns the digest of its issuer.
func (f *Follower) take(at int, der []byte, certificates []*x509.Certificate) (string, error) {
	full, err := parseList(der, certificates)
	if err != nil {
		return "", err
	}
	if full.base != nil {
		return "", errKind
	}
	digest := certs.KeyDigest(full.cert)
	f.mu.Lock()
	i := f.issuers[digest]
	if i == nil { // nothing passes before confirm
		i = &issuer{later: serials{}}
		f.issuers[digest] = i
	}
	before := i.list
	if before != nil && full.olderThan(before) {
		f.mu.Unlock()
		return "", errOlder
	}
	i.list, i.from = full, at
	for s := range i.later {
		if _, listed := full.serials[s]; listed {
			delete(i.later, s)
		}
	}
	f.mu.Unlock()
	if f.o.Changed != nil && (before == nil || len(full.serials) != len(before.serials) || full.number.Cmp(before.number) != 0) {
		f.o.Changed()
	}
	return digest, nil
}

// add puts the revocations of a delta list in force, and reports whether it completes the full list that is known.
func (f *Follower) add(delta *list) (complete bool, err error) {
	f.mu.Lock()
	i := f.issuers[certs.KeyDigest(delta.cert)]
	changed := false
	switch {
	case i == nil:
	case i.delta != nil && delta.olderThan(i.delta):
		err = errOlder
	default:
		before := len(i.later)
		for s := range delta.serials {
			if _, listed := i.serials[s]; !listed {
				i.later[s] = struct{}{}
			}
		}
		i.delta, changed, complete = delta, len(i.later) > before, delta.base.Cmp(i.number) <= 0
	}
	f.mu.Unlock()
	if changed && f.o.Changed != nil {
		f.o.Changed()
	}
	return complete, err
}

// confirm notes that a member has just confirmed the list of an issuer.
func (f *Follower) confirm(digest string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if i := f.issuers[digest]; i != nil {
		i.heard = f.o.Now()
	}
}

// keepOnly forgets the issuers that the authority has replaced for good.
func (f *Follower) keepOnly(at int, digests []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for d, i := range f.issuers {
		if i.from == at && !slices.Contains(digests, d) {
			delete(f.issuers, d)
		}
	}
}
