package certagent

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

const (
	// maxCheckInterval is the maximum interval between checks of a certificate's files while the
	// cluster reports no changes.
	maxCheckInterval = 5 * time.Minute
	// loadedFile stores the digest of the files as of the last successful reload.
	loadedFile       = ".loaded"
	reloadRetryDelay = 20 * time.Second // retry delay after a failed reload
	requestTimeout   = 30 * time.Second
	maxOutput        = 2 << 10 // maximum bytes of reload command output to log
)

// Agent renews certificates automatically.
type Agent struct {
	env     authn.Env
	log     *slog.Logger
	keepers []*keeper
	metrics *metrics
}

// New returns an Agent. The configuration must have passed Check.
func New(c *Config, env authn.Env, log *slog.Logger) (*Agent, error) {
	a := &Agent{env: env, log: log, metrics: newMetrics()}
	for _, one := range c.Certificates {
		attributes, err := one.attributes()
		if err != nil {
			return nil, fmt.Errorf("%w: %s: %w", ErrConfig, one.Dir, err)
		}
		k := a.newKeeper(one, In(one.Dir))
		if k.attributes = attributes; len(one.Copy.names()) == 0 {
			k.store.Attributes = attributes
		}
	}
	return a, nil
}

func (a *Agent) newKeeper(c Certificate, s Store) *keeper {
	k := &keeper{Certificate: c, store: s, tracker: NewTracker(a.env, s.Origin), agent: a, log: a.log.With("certificate", c.Dir), lastLogged: map[string]loggedError{}, refusalDelay: time.Hour}
	a.keepers = append(a.keepers, k)
	return k
}

// Run renews the certificates until ctx is done. Run calls ready once every certificate has been
// checked and, if necessary, renewed. Programs that start after ready is called read the most
// recent available files.
func (a *Agent) Run(ctx context.Context, ready func()) {
	var first, work sync.WaitGroup
	first.Add(len(a.keepers))
	for _, k := range a.keepers {
		work.Go(func() { k.keep(ctx, sync.OnceFunc(first.Done)) })
	}
	work.Go(func() {
		first.Wait()
		if ctx.Err() == nil {
			ready()
		}
	})
	work.Wait()
}

// keeper manages the renewal of one certificate.
type keeper struct {
	Certificate
	store      Store
	attributes Attributes // owner and mode of the certificate and key files
	tracker    *Tracker
	port       ClientPort                  // set only by NewOwn
	issuer     string                      // set together with port
	pinned     bool                        // see NewPinned
	notify     func(*pkitypes.Trust) error // may be nil
	agent      *Agent
	log        *slog.Logger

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

func (k *keeper) keep(ctx context.Context, looked func()) {
	defer looked()
	for {
		rest := k.reconcile(ctx)
		looked()
		err := k.reload(ctx)
		if k.report(ctx, stepReload, err); err != nil {
			rest = min(rest, reloadRetryDelay)
		}
		if !k.pause(ctx, rest, err == nil) {
			return
		}
	}
}

// pause polls the cluster until the rest interval has elapsed or the cluster reports a change that
// the files do not reflect. The loaded argument specifies whether the application has reloaded the
// files. pause returns false if ctx is done.
func (k *keeper) pause(ctx context.Context, rest time.Duration, loaded bool) bool {
	for end := time.Now().Add(rest); ; {
		if loaded && k.adopted != nil && k.lastLogged[stepWrite].text == "" {
			k.tracker.CheckIn(ctx, k.store, k.log)
		}
		if !wait.For(ctx, min(trackEvery, time.Until(end))) || !time.Now().Before(end) {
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
func (k *keeper) learned(t *pkitypes.Trust) error {
	if k.notify == nil || t.Cluster == "" || t.Stale || t.TakenOver {
		return k.tracker.Unsaved()
	}
	return errors.Join(k.notify(t), k.tracker.Unsaved())
}

// refresh fetches and stores the cluster's current trust data.
func (k *keeper) refresh(ctx context.Context, h *keyPair) error {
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
func (k *keeper) reconcile(ctx context.Context) time.Duration {
	h, err := k.store.load()
	if err == nil && k.port == nil {
		_, err = k.tracker.Origin()
	}
	k.report(ctx, stepRead, err)
	if err != nil {
		return maxCheckInterval / 10
	}
	k.report(ctx, stepRefresh, k.refresh(ctx, h)) // refresh first, so that a renewal is sent to the current cluster
	renewed, err := k.renewIfDue(ctx, h)
	k.report(ctx, stepRenew, err)
	if err != nil && h.replaced && !isRefusal(err) {
		k.adopted = nil // retry after the next response from the cluster
	}
	if renewed {
		if h, err = k.store.load(); err != nil {
			k.report(ctx, stepRead, err)
			return maxCheckInterval / 10
		}
		if k.adopted != nil {
			k.report(ctx, stepRefresh, k.learned(k.adopted))
		}
	}
	k.agent.metrics.expiry.WithLabelValues(k.Dir).Set(float64(h.leaf().NotAfter.Unix()))
	k.report(ctx, stepWrite, k.copy(h))
	return k.nextInterval(h)
}

// nextInterval returns the time until the next check, which is shorter for short-lived
// certificates. It adds jitter so that agents that started together do not stay synchronized.
func (k *keeper) nextInterval(h *keyPair) time.Duration {
	rest := min(max(h.leaf().NotAfter.Sub(h.issued)/30, time.Second), maxCheckInterval)
	var b [1]byte
	if _, err := k.agent.env.Rand.Read(b[:]); err != nil {
		return rest
	}
	return rest - rest*time.Duration(b[0])/1024
}

// due returns the renewal time, which is at or slightly before two thirds of the lifetime. The
// jitter keeps certificates that were issued together from being renewed at the same moment.
func (k *keeper) due(h *keyPair) time.Time {
	leaf := h.leaf()
	life := leaf.NotAfter.Sub(h.issued)
	serial := append([]byte{0}, leaf.SerialNumber.Bytes()...) // an imported certificate can have serial number 0
	at := h.issued.Add(life/3*2 - life/15*time.Duration(serial[len(serial)-1])/256)
	if early := leaf.NotAfter.Add(-time.Duration(k.RenewBefore)); k.RenewBefore != 0 && early.Before(at) {
		if early.Before(h.issued.Add(life / 10)) { // avoid renewing on every check
			early = h.issued.Add(life / 10)
		}
		return early
	}
	return at
}

func (k *keeper) renewIfDue(ctx context.Context, h *keyPair) (bool, error) {
	now, serial := k.agent.env.Now(), h.leaf().SerialNumber.Text(16)
	if k.refusedSerial != serial || !now.Before(k.again) {
		k.refusal = nil
	}
	if now.Before(k.due(h)) && !h.replaced || k.refusal != nil {
		return false, nil
	}
	answer, err := k.renew(ctx, h)
	if err != nil {
		if isRefusal(err) { // if the certificate file is replaced, renewal is retried immediately
			k.refusedSerial, k.refusal, k.again = serial, err, now.Add(min(k.refusalDelay, h.leaf().NotAfter.Sub(h.issued)/10))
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

// copy updates the copies from the store. The key is written before the certificate. If the key is
// unchanged, the key and certificate files always match.
func (k *keeper) copy(h *keyPair) error {
	chain, err := userfile.ReadFile(k.store.Cert, pemfile.MaxSize)
	if err != nil {
		return err
	}
	bundle, err := userfile.ReadFile(k.store.CA, pemfile.MaxSize)
	if err != nil && k.Copy.CA != "" {
		return err
	}
	for _, f := range []struct {
		name  string
		data  []byte
		fresh fs.FileMode
	}{{k.Copy.CA, bundle, 0o644}, {k.Copy.Combined, slices.Concat(chain, h.keyText), 0o600}, {k.Copy.Key, h.keyText, 0o600}, {k.Copy.Cert, chain, 0o644}} {
		if f.name == "" {
			continue
		}
		if _, err := replace(f.name, f.data, k.attributes, f.fresh); err != nil {
			return err
		}
	}
	return k.copyPKCS12(h)
}

// digest returns a hash of all files that the application may read.
func (k *keeper) digest() (string, error) {
	h := sha256.New()
	names := []string{k.store.Cert, k.store.Key, k.store.CA}
	if k.PasswordFile != "" { // the PKCS #12 files also change when the password changes
		names = append(names, k.Copy.PKCS12, k.Copy.TrustStore)
	}
	for _, name := range names {
		data, err := userfile.ReadFile(name, pemfile.MaxSize)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
		sum := sha256.Sum256(data)
		h.Write(sum[:])
	}
	return hex.EncodeToString(h.Sum(nil)), nil
}

// reload runs the reload command if the files have changed since the last successful reload. A
// failed command is retried on every check, even after the agent restarts.
func (k *keeper) reload(ctx context.Context) error {
	command := k.Reload
	if k.ReloadShell != "" {
		command = []string{"/bin/sh", "-c", k.ReloadShell}
	}
	if len(command) == 0 || k.lastLogged[stepRead].text != "" || k.lastLogged[stepWrite].text != "" {
		return nil
	}
	now, err := k.digest()
	if err != nil {
		return err
	}
	mark := filepath.Join(k.Dir, loadedFile)
	if last, err := userfile.ReadFile(mark, userfile.MaxSecret); err == nil && string(last) == now {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, k.reloadLimit())
	defer cancel()
	c := exec.CommandContext(ctx, command[0], command[1:]...)
	useProcessGroup(c)
	c.WaitDelay = time.Second
	output, err := c.CombinedOutput()
	if err != nil {
		if ctx.Err() != nil {
			err = fmt.Errorf("the command timed out after %s: %w", k.reloadLimit(), err)
		}
		text := strings.TrimSpace(string(output[max(0, len(output)-maxOutput):]))
		return fmt.Errorf("%s: %w: %s", command[0], err, text)
	}
	k.log.Info("ran the reload command", "command", command[0])
	_, err = replace(mark, []byte(now), Attributes{}, 0o600)
	return err
}

// report records the result of a step in the metrics and logs any error. A persistent error is
// logged once per hour.
func (k *keeper) report(ctx context.Context, step string, err error) {
	if ctx.Err() != nil {
		return
	}
	now, last := k.agent.env.Now(), k.lastLogged[step]
	if err == nil {
		k.agent.metrics.success.WithLabelValues(k.Dir, step).Set(float64(now.Unix()))
		if last.text != "" {
			k.log.Info("certificate maintenance recovered", "step", step)
		}
		delete(k.lastLogged, step)
		return
	}
	k.agent.metrics.failures.WithLabelValues(k.Dir, step).Inc()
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
