package cmdutil

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/authn"
)

// Target holds the flags that select the members that a command connects to, and the credentials
// that it uses.
type Target struct {
	Context, Endpoints        string
	CAFile, CertFile, KeyFile string
	user                      string // etcd user, as NAME:PASSWORD

	client *adminclient.Client // cached result of Client
	loan   *loan
}

// AddFlags defines the connection flags. AddFlags must be called after the command's own flags are
// defined. See AddTLSFlags.
func (t *Target) AddFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&t.Context, "context", "", "name of the client context to use (default: the current context)")
	f.StringVar(&t.Endpoints, "endpoints", "", "comma-separated client URLs (default: from the context)")
	t.AddTLSFlags(cmd)
	for _, name := range []string{"context", "endpoints", "cacert", "client-cert", "client-key"} {
		markConnectionFlag(f.Lookup(name))
	}
	f.Lookup("cacert").Usage += " (default: from the context)"
	f.Lookup("client-cert").Usage += " (default: from the context)"
}

// AddTLSFlags defines --cacert, --client-cert and --client-key. The flags --cert and --key are also
// defined as hidden aliases, unless the command already uses those names for another purpose.
func (t *Target) AddTLSFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&t.CAFile, "cacert", "", "CA bundle for verifying server certificates")
	f.StringVar(&t.CertFile, "client-cert", "", "path to the client certificate file")
	f.StringVar(&t.KeyFile, "client-key", "", "path to the client private key file")
	if f.Lookup("cert") == nil {
		AddFlagAlias(f, "cert", "client-cert")
	}
	if f.Lookup("key") == nil {
		AddFlagAlias(f, "key", "client-key")
	}
}

// AddUserFlag adds --user, for commands that etcd users may run.
func (t *Target) AddUserFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&t.user, "user", "", "etcd user with the root role, if authentication is enabled: NAME:PASSWORD, or NAME with the password in ETCDCTL_PASSWORD")
	markConnectionFlag(cmd.Flags().Lookup("user"))
}

// connectionAnnotation marks the flags that the help and the reference list as connection flags.
const connectionAnnotation = "holdfast/connection"

func markConnectionFlag(f *pflag.Flag) {
	f.Annotations = map[string][]string{connectionAnnotation: nil}
}

// IsConnectionFlag reports whether f was defined by AddFlags or AddUserFlag.
func IsConnectionFlag(f *pflag.Flag) bool {
	_, ok := f.Annotations[connectionAnnotation]
	return ok
}

// WarnUnused prints a warning for each connection flag that was set but that the command does not
// use. The argument when completes the message, as in "with --data-dir". Unused flags are not an
// error, because scripts pass the same connection flags to all commands.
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
	err := UsageError(errors.New("a client certificate and its key must be specified together"))
	return WithHint(err, "use --client-cert and --client-key")
}

// Login returns the user name and password from --user and ETCDCTL_PASSWORD.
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

// Client returns the client for the members that the flags and the client context select. All
// requests of a command share this client, so the command waits only once for an unresponsive
// member.
func (t *Target) Client() (*adminclient.Client, error) {
	if t.client != nil {
		return t.client, nil
	}
	return t.clientOf(t.Resolve())
}

// ClientForAll is like Client, for commands that query every endpoint. See ResolveAll.
func (t *Target) ClientForAll() (*adminclient.Client, error) { return t.clientOf(t.ResolveAll()) }

// clientOf creates and caches the client for c, unless resolving c has failed with err.
func (t *Target) clientOf(c contexts.Context, err error) (*adminclient.Client, error) {
	if err != nil {
		return nil, err
	}
	t.client, err = t.ClientFor(c)
	return t.client, err
}

// ClientFor returns a client for the members in c. The client authenticates as --user if that flag
// is set.
func (t *Target) ClientFor(c contexts.Context) (*adminclient.Client, error) {
	if len(c.Endpoints) == 0 {
		return nil, UsageError(errors.New("no member to connect to: specify a client context or --endpoints"))
	}
	c, err := t.withCertificate(c)
	if err != nil {
		return nil, err
	}
	o := ClientOptions(c)
	if c.Name != "" {
		// Reload the credentials on demand, because a member replaces them in each phase of a CA
		// rotation, and the phases may be seconds apart. Look up the context by name, so that the
		// command keeps using the same cluster if the current context changes.
		same := t.WithEnvironment()
		same.Context = c.Name
		if t.Borrowed(c) {
			same.Endpoints = strings.Join(c.Endpoints, ",")
		}
		o.CurrentTLS = func() authn.Outbound {
			if now, err := same.Resolve(); err == nil {
				return OutboundTLS(now)
			}
			return OutboundTLS(c)
		}
	}
	if o.User, o.Password, err = t.Login(); err != nil {
		return nil, err
	}
	if t.outsideContext(c) { // a client context never refers to a Consul agent
		if o.ConsulToken, err = consulToken(); err != nil {
			return nil, err
		}
	}
	if o.ConsulToken != "" {
		if err := requireConsulTLS(c.Endpoints); err != nil {
			return nil, err
		}
	}
	return adminclient.New(o), nil
}

// outsideContext reports whether c, a result of Resolve, leads to servers other than the members of
// its client context. An endpoint is a member if the context lists its address, or if it uses TLS
// and --cacert does not replace the cluster's CA.
func (t *Target) outsideContext(c contexts.Context) bool {
	if c.Name == "" {
		return true
	}
	own, err := CurrentContext(c.Name)
	if err != nil {
		return false
	}
	address := func(endpoint string) string {
		return strings.TrimSuffix(strings.TrimPrefix(strings.TrimPrefix(endpoint, "https://"), "http://"), "/")
	}
	ownCA := t.CAFile == "" || t.CAFile == own.CAFile
	return !slices.ContainsFunc(c.Endpoints, func(e string) bool {
		return ownCA && strings.HasPrefix(e, "https://") ||
			slices.ContainsFunc(own.Endpoints, func(o string) bool { return address(o) == address(e) })
	})
}

// consulToken returns the ACL token from the environment variables that Consul's clients read.
func consulToken() (string, error) {
	if name := os.Getenv("CONSUL_HTTP_TOKEN_FILE"); name != "" {
		return userfile.ReadSecret(name)
	}
	return strings.TrimSpace(os.Getenv("CONSUL_HTTP_TOKEN")), nil
}

// requireConsulTLS refuses to send a Consul token to a plaintext endpoint against CONSUL_HTTP_SSL.
func requireConsulTLS(endpoints []string) error {
	for _, e := range endpoints {
		if !strings.HasPrefix(strings.ToLower(e), "http://") {
			continue
		}
		required, err := consulclient.RequiresTLS(os.Getenv("CONSUL_HTTP_SSL"))
		if err != nil {
			return err
		}
		if required {
			return WithHint(errors.New("CONSUL_HTTP_SSL requires TLS for the token, but an endpoint uses http"), "pass an https URL in --endpoints")
		}
	}
	return nil
}

// ClientOptions returns the client options for the members in c. A context without a key can reach
// only its admin sockets.
func ClientOptions(c contexts.Context) adminclient.Options {
	if c.Name != "" && c.Local() {
		c.Endpoints = slices.DeleteFunc(slices.Clone(c.Endpoints), IsTLS)
	}
	return adminclient.Options{Endpoints: c.Endpoints, TLS: OutboundTLS(c), Env: ClientEnv()}
}

// OutboundTLS returns the TLS settings for the cluster of c.
func OutboundTLS(c contexts.Context) authn.Outbound {
	return authn.Outbound{CertFile: c.CertFile, KeyFile: c.KeyFile, CAFile: c.CAFile}
}

// ClientEnv returns the TLS environment for commands. Log output is discarded, because commands
// print their errors instead.
func ClientEnv() authn.Env {
	return authn.Env{Now: Now, Rand: rand.Reader, Log: slog.New(slog.DiscardHandler)}
}

// Now returns the time that commands use to validate certificates. Builds with fault injection can
// offset the returned time.
func Now() time.Time { return faultinject.Step(time.Now()) }

// The environment variables that provide defaults for the connection flags.
const (
	EndpointsVariable = "HOLDFAST_ENDPOINTS"
	CAVariable        = "HOLDFAST_CACERT"
	CertVariable      = "HOLDFAST_CLIENT_CERT"
	KeyVariable       = "HOLDFAST_CLIENT_KEY"
)

// WithEnvironment returns a copy of t in which the environment variables replace the flags that are
// not set. The variables are ignored if --context is set.
func (t *Target) WithEnvironment() *Target {
	t.loaned()
	with := *t
	if t.Context != "" {
		return &with
	}
	with.Endpoints = cmp.Or(t.Endpoints, os.Getenv(EndpointsVariable))
	with.CAFile = cmp.Or(t.CAFile, os.Getenv(CAVariable))
	if t.CertFile == "" && t.KeyFile == "" {
		with.CertFile, with.KeyFile = os.Getenv(CertVariable), os.Getenv(KeyVariable)
	}
	return &with
}

// Resolve returns the client context, with its values overridden by the environment variables and
// the flags.
func (t *Target) Resolve() (contexts.Context, error) {
	t = t.WithEnvironment()
	c, err := CurrentContext(t.Context)
	if err != nil && (t.Context != "" || t.Endpoints == "") {
		return c, err
	}
	switch {
	case t.Endpoints != "":
		c.Endpoints = strings.Split(t.Endpoints, ",")
	case c.Local() && t.CertFile != "": // the admin socket would ignore the certificate
		c.Endpoints = c.Network()
	case c.Local():
		c.Endpoints = c.Sockets()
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
	return t.withCertificate(c)
}

// Send implements api.Caller. It tries each member in turn; see adminclient.Client.
func (t *Target) Send(ctx context.Context, q api.Request) error {
	members, err := t.Client()
	if err != nil {
		return err
	}
	return members.Send(ctx, q)
}

// HostEnv returns the TLS environment of a program that runs on a host outside the cluster.
func HostEnv() authn.Env { return authn.Env{Now: Now, Rand: rand.Reader} }
