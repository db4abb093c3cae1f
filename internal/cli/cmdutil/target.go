package cmdutil

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/security/authn"
)

// Target contains the flags that select the members for a command, and its credentials.
type Target struct {
	Context, Endpoints        string
	CAFile, CertFile, KeyFile string
	user                      string // of etcd, NAME:PASSWORD

	asked *adminclient.Client // see Client
}

// AddFlags defines the connection flags. Call it after the command's own flags are defined: see
// AddTLSFlags.
func (t *Target) AddFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&t.Context, "context", "", "client context (default: the current one)")
	f.StringVar(&t.Endpoints, "endpoints", "", "client URLs, comma-separated (default: those of the context)")
	t.AddTLSFlags(cmd)
	for _, name := range []string{"context", "endpoints", "cacert", "client-cert", "client-key"} {
		markConnectionFlag(f.Lookup(name))
	}
	f.Lookup("cacert").Usage += " (default: that of the context)"
	f.Lookup("client-cert").Usage += " (default: that of the context)"
}

// AddTLSFlags defines --cacert, --client-cert and --client-key. It also defines --cert and --key as
// hidden synonyms, except for a name that the command already uses for another purpose.
func (t *Target) AddTLSFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&t.CAFile, "cacert", "", "CA bundle for the servers' certificates")
	f.StringVar(&t.CertFile, "client-cert", "", "client certificate")
	f.StringVar(&t.KeyFile, "client-key", "", "key of the client certificate")
	if f.Lookup("cert") == nil {
		AddFlagAlias(f, "cert", "client-cert")
	}
	if f.Lookup("key") == nil {
		AddFlagAlias(f, "key", "client-key")
	}
}

// AddUserFlag adds --user, for commands that etcd users may run.
func (t *Target) AddUserFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&t.user, "user", "", "etcd user with the role root, if authentication is on: NAME:PASSWORD, or NAME with the password in ETCDCTL_PASSWORD")
	markConnectionFlag(cmd.Flags().Lookup("user"))
}

// connectionAnnotation marks the flags that the help and the reference list as connection flags.
const connectionAnnotation = "holdfast/connection"

func markConnectionFlag(f *pflag.Flag) {
	f.Annotations = map[string][]string{connectionAnnotation: nil}
}

// IsConnectionFlag reports whether AddFlags or AddUserFlag has defined f.
func IsConnectionFlag(f *pflag.Flag) bool {
	_, ok := f.Annotations[connectionAnnotation]
	return ok
}

// WarnUnused prints a warning for each connection flag that was given although the command does not
// use it. when completes the message, as in "with --data-dir". It is not an error, because scripts
// pass the same connection flags to all commands.
func WarnUnused(cmd *cobra.Command, when string) {
	for _, name := range []string{"context", "endpoints", "cacert", "client-cert", "client-key", "user"} {
		if cmd.Flags().Changed(name) {
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s has no effect %s\n", TypedFlag(cmd.Flags(), name), when)
		}
	}
}

// CheckKeyPair returns a usage error if only one of the client certificate and its key is given.
func (t *Target) CheckKeyPair() error {
	if (t.CertFile == "") == (t.KeyFile == "") {
		return nil
	}
	err := UsageError(errors.New("a client certificate and its key go together: give both or neither"))
	return WithHint(err, "use --client-cert and --client-key")
}

// Login splits --user.
func (t *Target) Login() (name, password string, err error) {
	if t.user == "" {
		return "", "", nil
	}
	name, password, ok := strings.Cut(t.user, ":")
	if !ok {
		password = os.Getenv("ETCDCTL_PASSWORD")
	}
	if name == "" || password == "" {
		return "", "", UsageError(errors.New("--user: expected NAME:PASSWORD, or NAME with the password in ETCDCTL_PASSWORD"))
	}
	return name, password, nil
}

// Client returns the client for the members in the flags and the context. All requests of a command use the same client, so that it waits
// only once for a member that does not answer.
func (t *Target) Client() (*adminclient.Client, error) {
	if t.asked != nil {
		return t.asked, nil
	}
	c, err := t.Resolve()
	if err != nil {
		return nil, err
	}
	if len(c.Endpoints) == 0 {
		return nil, UsageError(errors.New("no member to connect to: give a client context or --endpoints"))
	}
	t.asked, err = t.ClientFor(c)
	return t.asked, err
}

// ClientFor returns the client for the members in c, with the user of --user if it is given.
func (t *Target) ClientFor(c contexts.Context) (*adminclient.Client, error) {
	o := ClientOptions(c)
	if c.Name != "" {
		// A member replaces the context's credentials in each phase of a CA rotation, which may be
		// seconds apart. The name keeps the command with its cluster if the current context changes.
		same := *t
		same.Context = c.Name
		o.CurrentTLS = func() authn.Outbound {
			if now, err := same.Resolve(); err == nil {
				return OutboundTLS(now)
			}
			return OutboundTLS(c)
		}
	}
	var err error
	if o.User, o.Password, err = t.Login(); err != nil {
		return nil, err
	}
	return adminclient.New(o), nil
}

// ClientOptions returns the options of a client for the members in c.
func ClientOptions(c contexts.Context) adminclient.Options {
	return adminclient.Options{Endpoints: c.Endpoints, TLS: OutboundTLS(c), Env: ClientEnv()}
}

// OutboundTLS returns the TLS settings for the cluster of c.
func OutboundTLS(c contexts.Context) authn.Outbound {
	return authn.Outbound{CertFile: c.CertFile, KeyFile: c.KeyFile, CAFile: c.CAFile}
}

// ClientEnv returns the environment for TLS in a command. Commands print their errors and log nothing.
func ClientEnv() authn.Env {
	return authn.Env{Now: Now, Rand: rand.Reader, Log: slog.New(slog.DiscardHandler)}
}

// Now returns the time at which commands judge certificates. A laboratory build can step it.
func Now() time.Time { return faultinject.Step(time.Now()) }

// Resolve returns the client context, with the flags in place of its values.
func (t *Target) Resolve() (contexts.Context, error) {
	c, err := CurrentContext(t.Context)
	if err != nil && (t.Context != "" || t.Endpoints == "") {
		return c, err
	}
	if t.Endpoints != "" {
		c.Endpoints = strings.Split(t.Endpoints, ",")
	}
	if err := t.CheckKeyPair(); err != nil {
		return c, err
	}
	if t.CAFile != "" {
		c.CAFile = t.CAFile
	}
	if t.CertFile != "" {
		c.CertFile, c.KeyFile = t.CertFile, t.KeyFile
	}
	return c, nil
}

// Call sends a request for path to the members until one answers, as adminclient.Client does.
func Call(ctx context.Context, t *Target, path string, body, into any) error {
	members, err := t.Client()
	if err != nil {
		return err
	}
	return members.Call(ctx, path, body, into)
}

// AuthorityPath returns the API path of a CA, followed by rest.
func AuthorityPath(name, rest string) string {
	return "ca/authorities/" + url.PathEscape(name) + rest
}

// HostEnv returns the TLS environment of a program that runs on a host outside the cluster.
func HostEnv() authn.Env { return authn.Env{Now: Now, Rand: rand.Reader} }
