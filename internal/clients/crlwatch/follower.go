package crlwatch

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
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

// Errors returned for a rejected certificate.
var (
	ErrRevoked = fault.New(fault.Denied, "the certificate is revoked")
	// ErrUnknownIssuer is returned for a certificate from an issuer whose CRLs are not tracked.
	ErrUnknownIssuer = fault.New(fault.Denied, "the certificate is from a CA whose revocations this host does not track")
	// ErrClusterUnreachable is returned while the cluster has been unreachable for longer than the
	// limit.
	ErrClusterUnreachable = fault.New(fault.Unavailable, "the Holdfast cluster is not responding, so the revocation status of the certificate is unknown")
)

const (
	// Limit is the default time for which a response from the cluster remains valid.
	Limit = 30 * time.Second

	// A revocation must take effect within a second. The polling interval uses a quarter of it, and
	// the Source waits for a silent member for another quarter. The rest is left for committing the
	// revocation, and for signing and sending the CRL. Most responses are "not modified".
	pollEvery = 250 * time.Millisecond

	trustEvery = time.Minute           // refresh interval for a CA's names and certificates
	firstRetry = 50 * time.Millisecond // short, so that one failed request cannot delay a revocation beyond a second
	retryDelay = time.Second           // longest retry delay
)

// Source fetches the CRLs of one CA. It must be safe for concurrent use, and is implemented by
// *adminclient.CRLClient.
type Source interface {
	Trust(ctx context.Context) (pkitypes.Trust, error)
	List(ctx context.Context, name string, known adminclient.CRLVersion) (der []byte, now adminclient.CRLVersion, err error)
	Close()
}

// Options configures a Follower. All fields except Changed are required.
type Options struct {
	// Origins return the location of each CA. The functions are called before every poll, because
	// cluster membership can change.
	Origins []func() (pkitypes.Origin, error)
	Open    func(pkitypes.Origin) Source
	Limit   time.Duration
	Now     func() time.Time // must include a monotonic clock reading
	Log     *slog.Logger
	Changed func() // called when new revocations are detected
}

// Follower tracks the revocations of a set of CAs. It is safe for concurrent use.
type Follower struct {
	o       Options
	started time.Time

	mu      sync.RWMutex
	issuers map[string]*issuer // keyed by certs.KeyDigest
	reasons []error            // current error for each entry in Origins; nil if the CA is reachable
}

// issuer holds the revocation state of one issuing certificate.
type issuer struct {
	*list                 // full CRL
	delta       *list     // nil if no delta CRL has been read
	deltaOnly   serials   // serial numbers that appear only in delta CRLs
	from        int       // index into Origins
	confirmedAt time.Time // when a member last confirmed that the CRLs are current
}

// New returns a Follower. Call Run to start it.
func New(o Options) *Follower {
	f := &Follower{o: o, started: o.Now(), issuers: map[string]*issuer{}, reasons: make([]error, len(o.Origins))}
	for i := range f.reasons {
		f.reasons[i] = errStarting
	}
	return f
}

var errStarting = fault.New(fault.Unavailable, "no member has been reached yet")

// Run polls the CAs until ctx is done. It calls ready once the first attempt for every CA has
// succeeded or failed.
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

// Check returns nil if the cluster has responded within the limit and the certificate is not
// revoked.
func (f *Follower) Check(c policy.Certificate) error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	now := f.o.Now()
	i := f.issuers[c.Issuer]
	if i == nil {
		if slices.ContainsFunc(f.reasons, func(why error) bool { return why != nil }) { // the issuer may belong to a CA that has not been reached yet
			return unreachableError(now.Sub(f.started))
		}
		return ErrUnknownIssuer
	}
	if i.serials.has(c.Serial) || i.deltaOnly.has(c.Serial) {
		return ErrRevoked
	}
	if i.confirmedAt.IsZero() {
		return unreachableError(now.Sub(f.started))
	}
	if since := now.Sub(i.confirmedAt); since > f.o.Limit {
		return unreachableError(since)
	}
	return nil
}

// unreachableError returns ErrClusterUnreachable. The error is returned to clients, so the
// underlying cause appears only in the log.
func unreachableError(since time.Duration) error {
	return ErrClusterUnreachable.WithHint("no response for %s", since.Round(time.Second))
}

// CheckLeaf is like Check, but identifies the issuer by verifying the certificate's signature.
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
	return f.Check(policy.Certificate{}) // unknown issuer
}

// caState holds the polling state for one CA.
type caState struct {
	at     int // index into Origins
	origin pkitypes.Origin
	source Source
	lists  map[string]crlVersion // by name

	failures int // since the last successful poll
}

// crlVersion identifies the CRL that was last served under a name.
type crlVersion struct {
	version adminclient.CRLVersion
	signer  string // certs.KeyDigest of the signer
	delta   adminclient.CRLVersion
	base    string // base of the last delta CRL
}

// follow polls the CRLs of one CA.
func (f *Follower) follow(ctx context.Context, at int, looked func()) {
	l := &caState{at: at, lists: map[string]crlVersion{}}
	for ctx.Err() == nil {
		if err := f.session(ctx, l, looked); err != nil {
			f.report(ctx, at, err)
			looked()
			wait.For(ctx, wait.Backoff{First: firstRetry, Limit: retryDelay}.Delay(l.failures))
			l.failures++
		}
	}
	looked()
	if l.source != nil {
		l.source.Close()
	}
}

// report records the latest error for a CA, and logs each distinct error once.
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
		f.o.Log.Warn("cannot fetch CRLs; clients will be rejected if this persists", "limit", f.o.Limit, "error", err, "hint", fault.From(err).Hint)
	case err == nil && before != nil:
		f.o.Log.Info("tracking revocations", "authority", at+1)
	}
}

// session polls a CA until trustEvery has elapsed or an error occurs.
func (f *Follower) session(ctx context.Context, l *caState, looked func()) error {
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
		return errOldRelease
	}
	certificates, err := certs.ParseCertificates([]byte(trust.CA))
	if err != nil {
		return fmt.Errorf("loading CA certificates of %s: %w", origin.Authority, err)
	}
	for end := f.o.Now().Add(trustEvery); f.o.Now().Before(end) && ctx.Err() == nil; wait.For(ctx, pollEvery) {
		if now, err := f.o.Origins[l.at](); err == nil && !reflect.DeepEqual(now, origin) {
			return nil // the membership changed, or a failover occurred
		}
		var signers []string
		for _, name := range trust.Lists {
			before := l.lists[name]
			if err := f.update(ctx, l, name, slices.Contains(trust.Deltas, name), certificates); errors.Is(err, pkitypes.ErrKeyRetired) {
				delete(l.lists, name)
				continue // keepOnly removes its issuer
			} else if err != nil {
				return fmt.Errorf("loading CRL of %s: %w", name, err)
			}
			if signer := l.lists[name].signer; before.signer != "" && before.signer != signer {
				return nil // the CA was rotated, which changes the CRL names
			}
			signers = append(signers, l.lists[name].signer)
		}
		l.failures = 0
		f.keepOnly(l.at, signers)
		f.report(ctx, l.at, nil)
		looked()
	}
	return nil
}

// update fetches any changes to the named CRL. If delta CRLs are enabled, the full CRL is fetched
// only when the base CRL changes.
func (f *Follower) update(ctx context.Context, l *caState, name string, deltas bool, certificates []*x509.Certificate) error {
	now := l.lists[name]
	defer func() { l.lists[name] = now }()
	if !deltas {
		err := f.updateFull(ctx, l, name, &now, certificates)
		if err == nil {
			f.confirm(now.signer)
		}
		return err
	}
	var delta *list // the newest that this call has applied
	var complete bool
	version := now.delta
	pollDelta := func(ctx context.Context) error {
		der, served, err := l.source.List(ctx, name+pkitypes.DeltaSuffix, version)
		if err != nil || der == nil {
			return err
		}
		parsed, err := parseCRL(der, certificates)
		if err != nil {
			return err
		}
		if parsed.base == nil {
			return errKind
		}
		if complete, err = f.applyDelta(parsed); err == nil {
			delta, version = parsed, served
		}
		return err
	}
	if err := pollDelta(ctx); err != nil {
		return err
	}
	if delta != nil {
		// CRL numbers alone do not prove that the base matches, because a restored cluster reuses
		// them.
		if !complete || now.signer != certs.KeyDigest(delta.cert) || now.base != delta.base.String() {
			// Fetching the full CRL may take seconds, and revocations must not wait for it.
			polling, cancel := context.WithCancel(ctx)
			stop := wait.Meanwhile(polling, pollEvery, func() { pollDelta(polling) }) // the next update reports a lasting error
			err := f.updateFull(ctx, l, name, &now, certificates)
			cancel()
			stop()
			if err != nil {
				return err
			}
			if complete, err = f.applyDelta(delta); !complete || now.signer != certs.KeyDigest(delta.cert) {
				return cmp.Or(err, error(errBase))
			}
		}
		now.delta, now.base = version, delta.base.String()
	}
	f.confirm(now.signer)
	return nil
}

// updateFull fetches the named full CRL if it has changed.
func (f *Follower) updateFull(ctx context.Context, l *caState, name string, now *crlVersion, certs []*x509.Certificate) error {
	der, version, err := l.source.List(ctx, name, now.version)
	if err != nil || der == nil {
		return err
	}
	signer, err := f.applyFull(l.at, der, certs)
	if err == nil {
		*now = crlVersion{version: version, signer: signer}
	}
	return err
}

var (
	errOldRelease = fault.New(fault.Unsupported, "the member runs an older release that does not advertise its CRLs").WithHint("upgrade the cluster first")
	errSigner     = fault.New(fault.Unavailable, "the CRL is not signed by a named CA")
	errOlder      = fault.New(fault.Unavailable, "the member served an older CRL than the one already loaded")
	errKind       = fault.New(fault.Unavailable, "received a delta CRL instead of a full CRL, or vice versa")
	errBase       = fault.New(fault.Unavailable, "the delta CRL does not match the full CRL")
)

// applyFull applies a full CRL and returns the key digest of its issuer.
func (f *Follower) applyFull(at int, der []byte, certificates []*x509.Certificate) (string, error) {
	full, err := parseCRL(der, certificates)
	if err != nil {
		return "", err
	}
	if full.base != nil {
		return "", errKind
	}
	digest := certs.KeyDigest(full.cert)
	f.mu.Lock()
	i := f.issuers[digest]
	if i == nil { // certificates are rejected until confirm is called
		i = &issuer{deltaOnly: serials{}}
		f.issuers[digest] = i
	}
	before := i.list
	if before != nil && full.olderThan(before) {
		f.mu.Unlock()
		return "", errOlder
	}
	i.list, i.from = full, at
	for s := range i.deltaOnly {
		if _, listed := full.serials[s]; listed {
			delete(i.deltaOnly, s)
		}
	}
	f.mu.Unlock()
	if f.o.Changed != nil && (before == nil || len(full.serials) != len(before.serials) || full.number.Cmp(before.number) != 0) {
		f.o.Changed()
	}
	return digest, nil
}

// applyDelta applies the revocations in a delta CRL, and reports whether the loaded full CRL is a
// valid base for it.
func (f *Follower) applyDelta(delta *list) (complete bool, err error) {
	f.mu.Lock()
	i := f.issuers[certs.KeyDigest(delta.cert)]
	changed := false
	switch {
	case i == nil:
	case i.delta != nil && delta.olderThan(i.delta):
		err = errOlder
	default:
		before := len(i.deltaOnly)
		for s := range delta.serials {
			if _, listed := i.serials[s]; !listed {
				i.deltaOnly[s] = struct{}{}
			}
		}
		i.delta, changed, complete = delta, len(i.deltaOnly) > before, delta.base.Cmp(i.number) <= 0
	}
	f.mu.Unlock()
	if changed && f.o.Changed != nil {
		f.o.Changed()
	}
	return complete, err
}

// confirm records that a member has just confirmed an issuer's CRL.
func (f *Follower) confirm(digest string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if i := f.issuers[digest]; i != nil {
		i.confirmedAt = f.o.Now()
	}
}

// keepOnly removes the issuers that the CA has retired after a rotation.
func (f *Follower) keepOnly(at int, digests []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for d, i := range f.issuers {
		if i.from == at && !slices.Contains(digests, d) {
			delete(f.issuers, d)
		}
	}
}
