package main

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/security/authn"
)

// target contains the flags that select the members for a command, and its credentials.
type target struct {
	context, endpoints string
	caFile, cert, key  string
	user               string // of etcd, NAME:PASSWORD

	asked *adminclient.Client // see members
}

func (t *target) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&t.context, "context", "", "client context (default: the current one)")
	f.StringVar(&t.endpoints, "endpoints", "", "client URLs, comma-separated (default: those of the context)")
	f.StringVar(&t.caFile, "cacert", "", "CA bundle for the servers' certificates (default: that of the context)")
	f.StringVar(&t.cert, "cert", "", "client certificate (default: that of the context)")
	f.StringVar(&t.key, "key", "", "key of the client certificate")
}

// userFlag adds --user, for commands that etcd users may run.
func (t *target) userFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&t.user, "user", "", "etcd user with the role root, if authentication is on: NAME:PASSWORD, or NAME with the password in ETCDCTL_PASSWORD")
}

// login splits --user.
func (t *target) login() (name, password string, err error) {
	if t.user == "" {
		return "", "", nil
	}
	name, password, ok := strings.Cut(t.user, ":")
	if !ok {
		password = os.Getenv("ETCDCTL_PASSWORD")
	}
	if name == "" || password == "" {
		return "", "", usageError{errors.New("--user: expected NAME:PASSWORD, or NAME with the password in ETCDCTL_PASSWORD")}
	}
	return name, password, nil
}

// members returns the client for the members in the flags and the context. All requests of a command use the same client, so that it waits
// only once for a member that does not answer.
func (t *target) members() (*adminclient.Client, error) {
	if t.asked != nil {
		return t.asked, nil
	}
	c, err := t.resolve()
	if err != nil {
		return nil, err
	}
	if len(c.Endpoints) == 0 {
		return nil, usageError{errors.New("no member to connect to: give a client context or --endpoints")}
	}
	t.asked, err = t.client(c)
	return t.asked, err
}

// client returns the client for the members in c, with the user of --user if it is given.
func (t *target) client(c contexts.Context) (*adminclient.Client, error) {
	o := clientOptions(c)
	if c.Name != "" {
		// A member replaces the context's credentials in each phase of a CA rotation, which may be
		// seconds apart. The name keeps the command with its cluster if the current context changes.
		same := *t
		same.context = c.Name
		o.CurrentTLS = func() authn.Outbound {
			if now, err := same.resolve(); err == nil {
				return outbound(now)
			}
			return outbound(c)
		}
	}
	var err error
	if o.User, o.Password, err = t.login(); err != nil {
		return nil, err
	}
	return adminclient.New(o), nil
}

// clientOptions returns the options of a client for the members in c.
func clientOptions(c contexts.Context) adminclient.Options {
	return adminclient.Options{Endpoints: c.Endpoints, TLS: outbound(c), Env: clientEnv()}
}

// outbound returns the TLS settings for the cluster of c.
func outbound(c contexts.Context) authn.Outbound {
	return authn.Outbound{CertFile: c.CertFile, KeyFile: c.KeyFile, CAFile: c.CAFile}
}

// clientEnv returns the environment for TLS in a command. Commands print their errors and log nothing.
func clientEnv() authn.Env {
	return authn.Env{Now: wallClock, Rand: rand.Reader, Log: slog.New(slog.DiscardHandler)}
}

// wallClock returns the time at which commands judge certificates. A laboratory build can step it.
func wallClock() time.Time { return faultinject.Step(time.Now()) }

// resolve returns the client context, with the flags in place of its values.
func (t *target) resolve() (contexts.Context, error) {
	c, err := currentContext(t.context)
	if err != nil && (t.context != "" || t.endpoints == "") {
		return c, err
	}
	if t.endpoints != "" {
		c.Endpoints = strings.Split(t.endpoints, ",")
	}
	if (t.cert == "") != (t.key == "") {
		return c, usageError{errors.New("a client certificate and its key go together: give both or neither")}
	}
	if t.caFile != "" {
		c.CAFile = t.caFile
	}
	if t.cert != "" {
		c.CertFile, c.KeyFile = t.cert, t.key
	}
	return c, nil
}

// callAny sends a request for path to the members until one answers, as adminclient.Client does.
func callAny(ctx context.Context, t *target, path string, body, into any) error {
	members, err := t.members()
	if err != nil {
		return err
	}
	return members.Call(ctx, path, body, into)
}

// hinted is an error with a hint.
type hinted struct {
	error
	hint string
}

func (h *hinted) Unwrap() error { return h.error }
