package certagent

import (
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

	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

const (
	// loadedFile stores the digest of the files as of the last successful reload.
	loadedFile = ".loaded"
	maxOutput  = 2 << 10 // maximum bytes of reload command output to log
)

// Agent renews certificates automatically.
type Agent struct {
	keepers []*keeper
	metrics *metrics
}

// New returns an Agent. The configuration must have passed Check.
func New(c *Config, env authn.Env, log *slog.Logger) (*Agent, error) {
	a := &Agent{metrics: newMetrics()}
	for _, one := range c.Certificates {
		attributes, err := one.attributes()
		if err != nil {
			return nil, fmt.Errorf("%w: %s: %w", ErrConfig, one.Dir, err)
		}
		k := &keeper{Certificate: one, store: hostcert.In(one.Dir), metrics: a.metrics, log: log.With("certificate", one.Dir)}
		if k.attributes = attributes; len(one.Copy.names()) == 0 {
			k.store.Attributes = attributes
		}
		o := hostcert.Options{NewKey: one.NewKey, RenewBefore: time.Duration(one.RenewBefore), Application: k}
		if one.TokenFile != "" {
			o.Workload = &hostcert.Workload{TokenFile: one.TokenFile, Origin: one.Origin, Name: one.Name}
		}
		k.renewal = hostcert.NewRenewer(k.store, o, env, k.log)
		a.keepers = append(a.keepers, k)
	}
	return a, nil
}

// Run renews the certificates until ctx is done. Run calls ready once every certificate has been
// checked and, if necessary, renewed. Programs that start after ready is called read the most
// recent available files.
func (a *Agent) Run(ctx context.Context, ready func()) {
	var first, work sync.WaitGroup
	first.Add(len(a.keepers))
	for _, k := range a.keepers {
		work.Go(func() { k.renewal.Run(ctx, sync.OnceFunc(first.Done)) })
	}
	work.Go(func() {
		first.Wait()
		if ctx.Err() == nil {
			ready()
		}
	})
	work.Wait()
}

// keeper delivers one certificate to its application. It implements hostcert.Application.
type keeper struct {
	Certificate
	renewal    *hostcert.Renewer
	store      hostcert.Store
	attributes atomicfile.Attributes // owner and mode of the certificate and key files
	metrics    *metrics
	log        *slog.Logger
}

// Observe records the result of a step in the metrics.
func (k *keeper) Observe(step string, at time.Time, err error) {
	if err != nil {
		k.metrics.failures.WithLabelValues(k.Dir, step).Inc()
	} else {
		k.metrics.success.WithLabelValues(k.Dir, step).Set(float64(at.Unix()))
	}
}

// Install updates the copies from the store. The key is written before the certificate. If the key is
// unchanged, the key and certificate files always match.
func (k *keeper) Install(h *hostcert.KeyPair) error {
	k.metrics.expiry.WithLabelValues(k.Dir).Set(float64(h.Leaf().NotAfter.Unix()))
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
	}{{k.Copy.CA, bundle, 0o644}, {k.Copy.Combined, slices.Concat(chain, h.KeyText), 0o600}, {k.Copy.Key, h.KeyText, 0o600}, {k.Copy.Cert, chain, 0o644}} {
		if f.name == "" {
			continue
		}
		if err := atomicfile.Update(f.name, f.data, k.attributes, f.fresh); err != nil {
			return err
		}
	}
	return k.copyPKCS12(h)
}

// Learned updates the addresses in the application's environment file, if it has one.
func (k *keeper) Learned(t *pkitypes.Trust) error {
	name := filepath.Join(k.Dir, hostcert.EnvFile)
	changed, _, err := hostcert.UpdateEnv(name, hostcert.Addresses{Endpoints: t.Endpoints})
	if changed {
		k.log.Info("updated the cluster's addresses", "file", name)
	}
	return err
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

// Reload runs the reload command if the files have changed since the last successful reload. A
// failed command is retried on every check, even after the agent restarts.
func (k *keeper) Reload(ctx context.Context) error {
	command := k.Certificate.Reload
	if k.ReloadShell != "" {
		command = []string{"/bin/sh", "-c", k.ReloadShell}
	}
	if len(command) == 0 {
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
	return atomicfile.Update(mark, []byte(now), atomicfile.Attributes{}, 0o600)
}
