package hostcert

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
)

const (
	// maxCheckInterval is the maximum interval between checks of a certificate's files while the
	// cluster reports no changes.
	maxCheckInterval = 5 * time.Minute
	reloadRetryDelay = 20 * time.Second // retry delay after a failed reload
	requestTimeout   = 30 * time.Second
)

// An Application is another program that reads the certificate from files.
type Application interface {
	// Install copies the current certificate to the files that the application reads.
	Install(*KeyPair) error
	// Reload makes the application read its files, if they have changed.
	Reload(context.Context) error
	// Learned is called with each up-to-date response from the cluster.
	Learned(*pkitypes.Trust) error
	// Observe receives the result of each step.
	Observe(step string, at time.Time, err error)
}

// Options configures a Renewer.
type Options struct {
	NewKey      bool          // generate a new key for each renewal
	RenewBefore time.Duration // renew this long before expiry, if that is earlier than two thirds of the lifetime
	Application Application   // nil if the program uses the certificate itself
	Workload    *Workload     // nil if the certificate's key authorizes renewals
}

// NewRenewer returns a Renewer that renews the certificate in s through the public ports.
func NewRenewer(s Store, o Options, env authn.Env, log *slog.Logger) *Renewer {
	k := &Renewer{o: o, store: s, tracker: NewTracker(env, s.Origin), env: env, log: log, lastLogged: map[string]loggedError{}, refusalDelay: time.Hour}
	if o.Application != nil {
		k.notify = o.Application.Learned
	}
	if o.Workload != nil { // the next token may be accepted
		k.refusalDelay = time.Minute
	}
	return k
}

// Renewer renews one certificate and keeps its CA bundle up to date.
type Renewer struct {
	o       Options
	store   Store
	tracker *Tracker
	port    ClientPort                  // set only by NewOwn
	issuer  string                      // set together with port
	pinned  bool                        // see NewPinned
	notify  func(*pkitypes.Trust) error // may be nil
	env     authn.Env
	log     *slog.Logger

	adopted *pkitypes.Trust // trust data in the files; nil if the last update failed

	refusedSerial string // serial number of a certificate that the cluster refused to renew
	refusal       error
	refusalDelay  time.Duration // the longest wait after a refusal
	again         time.Time
	lastLogged    map[string]loggedError // last logged error for each step
}

// loggedError records an error that has been logged.
type loggedError struct {
	err  error
	text string
	at   time.Time
}

// Steps that can fail. The values are used as metric labels.
const (
	stepRead    = "read"
	stepRenew   = "renew"
	stepRefresh = "refresh"
	stepWrite   = "write"
	stepReload  = "reload"
)

// Run maintains the files until ctx is done. It calls looked after each check of the certificate,
// and when it returns.
func (k *Renewer) Run(ctx context.Context, looked func()) {
	defer looked()
	for {
		checked := k.env.Now() // before the check, during which the clock can step
		rest := k.reconcile(ctx)
		looked()
		var err error
		if k.o.Application != nil && k.lastLogged[stepRead].text == "" && k.lastLogged[stepWrite].text == "" {
			err = k.o.Application.Reload(ctx)
		}
		if k.report(ctx, stepReload, err); err != nil {
			rest = min(rest, reloadRetryDelay)
		}
		if !k.pause(ctx, checked, rest, err == nil) {
			return
		}
	}
}

// pause polls the cluster until the rest interval has elapsed, the clock is far from the time of the
// last check, or the cluster reports a change that the files do not reflect. The loaded argument
// specifies whether the application has reloaded the files. pause returns false if ctx is done.
func (k *Renewer) pause(ctx context.Context, checked time.Time, rest time.Duration, loaded bool) bool {
	for end := time.Now().Add(rest); ; {
		// The cluster does not link a workload's certificates, and would list each as another host.
		if loaded && k.o.Workload == nil && k.adopted != nil && k.lastLogged[stepWrite].text == "" {
			k.tracker.checkIn(ctx, k.store, k.log)
		}
		if !wait.For(ctx, min(trackEvery, time.Until(end))) || !time.Now().Before(end) || wait.Elapsed(checked, k.env.Now()) > maxCheckInterval {
			return ctx.Err() == nil
		}
		t, err := k.trust(ctx)
		if k.report(ctx, stepRefresh, cmp.Or(err, k.learned(&t))); err == nil && (k.adopted == nil || !bytes.Equal(t.Digest(), k.adopted.Digest()) || t.Replaced != k.adopted.Replaced) {
			return true
		}
	}
}

// learned passes a response from the cluster to the application, and returns an error if the
// response cannot be stored.
func (k *Renewer) learned(t *pkitypes.Trust) error {
	if k.notify == nil || t.Cluster == "" || t.Stale || t.TakenOver {
		return k.tracker.Unsaved()
	}
	return errors.Join(k.notify(t), k.tracker.Unsaved())
}

// refresh fetches and stores the cluster's current trust data.
func (k *Renewer) refresh(ctx context.Context, h *KeyPair) error {
	k.adopted = nil
	t, err := k.trust(ctx)
	if err != nil {
		return err
	}
	if err = k.store.adopt(&t, h); err == nil {
		k.adopted = &t
	}
	return errors.Join(err, k.learned(&t))
}

// reconcile renews the certificate if it is due, refreshes the trust data, and writes the copies.
// It returns the time until the next check.
func (k *Renewer) reconcile(ctx context.Context) time.Duration {
	h, err := k.load(ctx)
	if err == nil && k.port == nil {
		_, err = k.tracker.Origin()
	}
	k.report(ctx, stepRead, err)
	if err != nil {
		return maxCheckInterval / 10
	}
	k.report(ctx, stepRefresh, k.refresh(ctx, h)) // refresh first, so that a renewal is sent to the current cluster
	renewed, err := k.renewIfDue(ctx, h)
	if err != nil || k.refusal == nil { // waiting after a refusal is not a success
		k.report(ctx, stepRenew, err)
	}
	if err != nil && h.replaced && !isRefusal(err) {
		k.adopted = nil // retry after the next response from the cluster
	}
	if renewed {
		if h, err = k.store.loadDated(); err != nil {
			k.report(ctx, stepRead, err)
			return maxCheckInterval / 10
		}
		if k.adopted != nil {
			k.report(ctx, stepRefresh, k.learned(k.adopted))
		}
	}
	if k.o.Application != nil {
		k.report(ctx, stepWrite, k.o.Application.Install(h))
	}
	return k.nextInterval(h)
}

// nextInterval returns the time until the next check, which is shorter for short-lived
// certificates. It adds jitter so that agents that started together do not stay synchronized.
func (k *Renewer) nextInterval(h *KeyPair) time.Duration {
	rest := min(max(h.Leaf().NotAfter.Sub(h.issued)/30, time.Second), maxCheckInterval)
	var b [1]byte
	if _, err := k.env.Rand.Read(b[:]); err != nil {
		return rest
	}
	return rest - rest*time.Duration(b[0])/1024
}

// due returns the renewal time, which is at or slightly before two thirds of the lifetime. The
// jitter keeps certificates that were issued together from being renewed at the same moment.
func (k *Renewer) due(h *KeyPair) time.Time {
	leaf := h.Leaf()
	life := leaf.NotAfter.Sub(h.issued)
	serial := append([]byte{0}, leaf.SerialNumber.Bytes()...) // an imported certificate can have serial number 0
	at := h.issued.Add(life/3*2 - life/15*time.Duration(serial[len(serial)-1])/256)
	if early := leaf.NotAfter.Add(-k.o.RenewBefore); k.o.RenewBefore != 0 && early.Before(at) {
		if early.Before(h.issued.Add(life / 10)) { // avoid renewing on every check
			early = h.issued.Add(life / 10)
		}
		return early
	}
	return at
}

func (k *Renewer) renewIfDue(ctx context.Context, h *KeyPair) (bool, error) {
	now, serial := k.env.Now(), h.Leaf().SerialNumber.Text(16)
	if k.refusedSerial != serial || !now.Before(k.again) {
		k.refusal = nil
	}
	premature := now.Before(h.Leaf().NotBefore) && k.adopted != nil && !k.adopted.Time.IsZero() && k.adopted.Time.Before(h.Leaf().NotBefore)
	if now.Before(k.due(h)) && !h.replaced && !premature || k.refusal != nil {
		return false, nil
	}
	answer, err := k.renew(ctx, h)
	if err != nil {
		if isRefusal(err) { // if the certificate file is replaced, renewal is retried immediately
			k.refusedSerial, k.refusal, k.again = serial, err, now.Add(min(k.refusalDelay, h.Leaf().NotAfter.Sub(h.issued)/10))
		}
		return false, err
	}
	k.log.Info("renewed", "subject", answer.Subject, "serial", answer.Serial, "until", answer.NotAfter)
	return true, nil
}

// isRefusal reports whether err means that the cluster refuses to renew the certificate.
func isRefusal(err error) bool {
	var refusal *fault.Error
	return errors.As(err, &refusal) && (refusal.Kind == fault.Denied || refusal.Kind == fault.NotFound || refusal.Kind == fault.Exhausted)
}

// report passes the result of a step to the application and logs any error. A persistent error is
// logged once per hour.
func (k *Renewer) report(ctx context.Context, step string, err error) {
	if ctx.Err() != nil {
		return
	}
	now, last := k.env.Now(), k.lastLogged[step]
	if k.o.Application != nil {
		k.o.Application.Observe(step, now, err)
	}
	if err == nil {
		if last.text != "" {
			k.log.Info("certificate maintenance recovered", "step", step)
		}
		delete(k.lastLogged, step)
		return
	}
	if err.Error() == last.text && now.Sub(last.at) < time.Hour {
		return
	}
	k.lastLogged[step] = loggedError{err, err.Error(), now}
	args := []any{"step", step, "error", err}
	if hint := fault.From(err).Hint; hint != "" {
		args = append(args, "hint", hint)
	}
	k.log.Warn("certificate maintenance failed", args...)
}
