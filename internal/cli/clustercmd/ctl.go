package clustercmd

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/authn"
)

// NewCtl returns the command `holdfast ctl`.
func NewCtl() *cobra.Command {
	return &cobra.Command{
		Use:   "ctl [etcdctl's commands and flags]",
		Short: "Run etcdctl with the current client context",
		Long: `Run any etcdctl command. Endpoints and certificates are read from the client
context created by "holdfast server". Flags and ETCDCTL_* variables take
precedence over the context. To use a different context, pass --context NAME as
the first argument; it overrides variables that set a socket, or both endpoints
and certificates. To see the available contexts, run "holdfast context list".

The context's certificates are used only for servers in the context's cluster.
For any other server, --endpoints HOST:PORT connects without TLS, as etcdctl
does.

--client-cert and --client-key replace only the context's client certificate. If
etcdctl's --cert and --key flags are specified, the context's client certificate
and CA are not used.

Unless you specify endpoints, "snapshot save" uses one member that is up to date
and not corrupt, and "move-leader" and "check datascale" skip members that are
down.`,
		DisableFlagParsing: true,
		Example: `  holdfast ctl put foo bar
  holdfast ctl get --prefix "" --keys-only
  holdfast ctl endpoint status -w table
  holdfast ctl --endpoints http://127.0.0.1:2379 endpoint status
  holdfast ctl --client-cert alice/cert.pem --client-key alice/key.pem get foo`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || len(args) == 1 && cmdutil.IsHelpArgument(args[0]) { // etcdctl prints its own help after this
				fmt.Fprintf(cmd.OutOrStdout(), "%s\n\nExamples:\n%s\n\n", cmd.Long, cmd.Example)
			}
			for _, flag := range []string{"cert", "key"} {
				if hasFlag(args, flag) && hasFlag(args, "client-"+flag) {
					return cmdutil.BothNamesError(flag, "client-"+flag)
				}
			}
			name, all := "", len(args)
			if len(args) > 0 {
				if v, ok := strings.CutPrefix(args[0], "--context="); ok {
					name, args = v, args[1:]
				} else if args[0] == "--context" && len(args) > 1 {
					name, args = args[1], args[2:]
				}
			}
			if name == "" && len(args) < all {
				return cmdutil.UsageError(fmt.Errorf("--context: %w", cmdutil.ErrEmptyValue))
			}
			t := &cmdutil.Target{Context: name}
			defer runtime.KeepAlive(t) // etcdctl inherits its files
			env, err := ctlEnv(t, args, os.Environ(), cmd.ErrOrStderr())
			if err == nil {
				err = t.Inherit()
			}
			if err != nil {
				return err
			}
			return becomeEtcdctl(etcdctlArgs(args), env)
		},
	}
}

// etcdctlArgs replaces --client-cert and --client-key with etcdctl's names for these flags.
func etcdctlArgs(args []string) []string {
	args = slices.Clone(args)
	for i, arg := range beforeDashes(args) {
		if name, _, _ := strings.Cut(arg, "="); name == "--client-cert" || name == "--client-key" {
			args[i] = "--" + strings.TrimPrefix(arg, "--client-")
		}
	}
	return args
}

// beforeDashes returns the arguments that precede any "--". Only they can be flags or commands.
func beforeDashes(args []string) []string {
	if end := slices.Index(args, "--"); end >= 0 {
		return args[:end]
	}
	return args
}

// hasHelpFlag reports whether args turn on etcdctl's help flag.
func hasHelpFlag(args []string) (help bool) {
	for _, arg := range beforeDashes(args) {
		if name, value, _ := strings.Cut(arg, "="); name == "--help" || name == "-h" {
			help, _ = strconv.ParseBool(cmp.Or(value, "true"))
		}
	}
	return help
}

// hasFlag reports whether args contain the named flag before any "--".
func hasFlag(args []string, name string) bool {
	_, ok := etcdctlSetting(name, args, nil)
	return ok
}

// CtlEnv returns env with variables added from the client context for the settings that args and
// env leave unset. The context's certificates are used only for the context's own cluster. Other
// endpoints behave as in etcdctl: an endpoint without a scheme does not use TLS.
func CtlEnv(name string, args, env []string) ([]string, error) {
	return ctlEnv(&cmdutil.Target{Context: name}, args, env, io.Discard)
}

// ctlEnv implements CtlEnv for the context of t. The result may refer to files that t keeps open.
func ctlEnv(t *cmdutil.Target, args, env []string, warnings io.Writer) ([]string, error) {
	name := t.Context
	c, err := cmdutil.CurrentContext(name)
	if name != "" && err == nil {
		env = withoutTarget(c, env, warnings)
	}
	endpoints, endpointsGiven := etcdctlSetting("endpoints", args, env)
	certs := false
	for _, flag := range []string{"cacert", "cert", "key", "insecure-skip-tls-verify"} {
		_, is := etcdctlSetting(flag, args, env)
		certs = certs || is
	}
	ownIdentity := hasFlag(args, "client-cert") || hasFlag(args, "client-key")
	if err != nil {
		if name == "" && (endpointsGiven || certs || ownIdentity || !needsServer(args)) {
			return env, nil
		}
		if errors.Is(err, contexts.ErrNone) && isCommand(args, "snapshot", "save") { // a stopped service has no socket
			err = cmdutil.WithHint(err, "if the member on this host is down, run the command on another member's host")
		}
		return nil, err
	}
	if name == "" && !endpointsGiven && needsServer(args) && os.Getenv(cmdutil.EndpointsVariable) != "" {
		fmt.Fprintf(warnings, "warning: using the current context, because `holdfast ctl` reads ETCDCTL_ENDPOINTS instead of %s\n", cmdutil.EndpointsVariable)
	}
	switch given := strings.Split(endpoints, ","); {
	case c.Local() && !needsServer(args), endpointsGiven && isPlainSocket(c, given):
		if slices.Contains(c.Sockets(), endpoints) {
			warnOfLogin(args, env, warnings)
		}
		return env, nil
	case endpointsGiven && c.Name == "": // without a context, only the member knows which servers belong to it
		all, err := t.Borrow(c)
		if err != nil || certs || !belongsToContext(all, given) {
			return env, nil
		}
		c = all
	case endpointsGiven && !certs && needsServer(args) && !belongsToContext(c, given):
		return env, nil
	case !c.Local():
	case certs || ownIdentity: // the admin socket would ignore the certificate
		if c.Endpoints = c.Network(); len(c.Endpoints) == 0 && !endpointsGiven {
			return nil, cmdutil.UsageError(errors.New("a client certificate requires --endpoints, because this user has no client context"))
		}
	case endpointsGiven || needsAllMembers(args):
		if c, err = t.Borrow(c); err != nil {
			return nil, err
		}
	default:
		socket, err := t.SocketEndpoint(context.Background(), c.Sockets())
		local := contexts.Context{Endpoints: []string{socket}}
		if err != nil || !isCommand(args, "snapshot", "save") || usesSRV(args, env) || newMemberProbe(args, nil).isCurrent(socket) {
			warnOfLogin(args, env, warnings)
			return append(env, "ETCDCTL_ENDPOINTS="+socket), err
		}
		if c, err = t.Borrow(c); err != nil { // only this host's member is accessible
			c = local
		}
	}
	if id, ok := memberToRemove(args); ok && !endpointsGiven && !certs && !ownIdentity && len(c.Endpoints) > 1 {
		c.Endpoints = avoidMember(t, c, id)
	}
	if !certs && c.CAFile != "" {
		env = append(env, "ETCDCTL_CACERT="+c.CAFile)
	}
	if !certs && !ownIdentity && c.CertFile != "" {
		warnOfLogin(args, env, warnings)
		env = append(env, "ETCDCTL_CERT="+c.CertFile, "ETCDCTL_KEY="+c.KeyFile)
	}
	if endpointsGiven {
		return env, nil
	}
	chosen, err := chooseEndpoints(args, env, c.Endpoints, warnings)
	return append(env, "ETCDCTL_ENDPOINTS="+strings.Join(chosen, ",")), err
}

// warnOfLogin warns that a user's roles do not limit a command that has the context's credentials.
func warnOfLogin(args, env []string, warnings io.Writer) {
	login, _ := etcdctlSetting("user", args, env)
	if user, _, _ := strings.Cut(login, ":"); user != "" && user != "root" && needsServer(args) {
		fmt.Fprintln(warnings, "warning: --user does not limit the admin credentials of a context; "+
			"to act as that user, also pass a client certificate with --client-cert and --client-key")
	}
}

// withoutTarget removes the variables that select a cluster from env, together with the credentials
// for that cluster. Credentials that are set without a cluster remain, and apply to the context.
func withoutTarget(c contexts.Context, env []string, warnings io.Writer) []string {
	oneOf := func(names string) func(string) bool {
		return func(variable string) bool {
			name, _, _ := strings.Cut(variable, "=")
			name, ok := strings.CutPrefix(name, "ETCDCTL_")
			return ok && slices.Contains(strings.Fields(names), name)
		}
	}
	if !slices.ContainsFunc(env, oneOf("ENDPOINTS DISCOVERY_SRV")) {
		return env
	}
	// An admin socket needs no certificate. The child of `holdfast ctl lock` inherits such an endpoint.
	endpoints, _ := etcdctlSetting("endpoints", nil, env)
	foreignSocket := contexts.IsSocket(endpoints) && !slices.Contains(c.Endpoints, endpoints)
	if !foreignSocket && !slices.ContainsFunc(env, oneOf("CACERT CERT")) { // scripts select one member of the context like this
		fmt.Fprintln(warnings, "warning: the ETCDCTL_* variables override the endpoints of --context")
		return env
	}
	fmt.Fprintln(warnings, "warning: --context overrides the endpoints and credentials in the ETCDCTL_* variables")
	return slices.DeleteFunc(slices.Clone(env), oneOf(`ENDPOINTS DISCOVERY_SRV DISCOVERY_SRV_NAME
		CACERT CERT KEY INSECURE_SKIP_TLS_VERIFY INSECURE_TRANSPORT USER PASSWORD AUTH_JWT_TOKEN`))
}

// commandWords returns the arguments of an etcdctl command line that are neither global flags nor
// their values. The command's name comes first.
func commandWords(args []string) (words []string) {
	switches := []string{"--cluster", "--debug", "--hex", "--insecure-transport", "--insecure-discovery", "--insecure-skip-tls-verify", "--help", "-h"}
	for i := 0; i < len(args) && args[i] != "--"; i++ {
		switch a := args[i]; {
		case !strings.HasPrefix(a, "-"):
			words = append(words, a)
		case strings.Contains(a, "=") || slices.Contains(switches, a):
		case strings.HasPrefix(a, "--") || len(a) == 2:
			i++
		}
	}
	return words
}

// isCommand reports whether an etcdctl command line runs the named command. etcdctl accepts a prefix
// of each word.
func isCommand(args []string, name ...string) bool {
	words := commandWords(args)
	return len(words) >= len(name) && slices.EqualFunc(name, words[:len(name)], strings.HasPrefix)
}

// usesSRV reports whether etcdctl will look up its endpoints in DNS.
func usesSRV(args, env []string) bool {
	args = beforeDashes(args)
	domain, _ := etcdctlSetting("discovery-srv", args, env)
	return domain != "" || slices.ContainsFunc(args, func(a string) bool { return strings.HasPrefix(a, "-d") })
}

// memberToRemove returns the ID in the etcdctl command line `member remove ID`.
func memberToRemove(args []string) (id string, ok bool) {
	at := slices.Index(beforeDashes(args), "member")
	if at < 0 || at+2 >= len(args) || args[at+1] != "remove" {
		return "", false
	}
	for _, arg := range args[at+2:] {
		if n, err := strconv.ParseUint(arg, 16, 64); err == nil {
			return admintypes.HexID(n), true
		}
	}
	return "", false
}

// avoidMember returns the endpoints of c without those of the member id. A member that is asked to
// remove itself can be disconnected before it learns the result, and then reports a failure although
// it was removed. If the cluster does not answer, avoidMember returns all endpoints.
func avoidMember(t *cmdutil.Target, c contexts.Context, id string) []string {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	members, err := t.ClientFor(c)
	if err != nil {
		return c.Endpoints
	}
	s, err := members.Status(ctx)
	if err != nil {
		return c.Endpoints
	}
	return otherEndpoints(&s, c.Endpoints, id)
}

// otherEndpoints returns the endpoints that do not belong to the member id, or all endpoints if no
// other endpoint exists. An endpoint that no member advertises is assumed to be a local address of
// the member that sent s.
func otherEndpoints(s *admintypes.Status, endpoints []string, id string) []string {
	others := slices.DeleteFunc(slices.Clone(endpoints), func(e string) bool {
		if at := slices.IndexFunc(s.Members, func(m admintypes.StatusMember) bool { return slices.Contains(m.ClientURLs, e) }); at >= 0 {
			return s.Members[at].ID == id
		}
		return s.Member == id
	})
	if len(others) == 0 {
		return endpoints
	}
	return others
}

// isPlainSocket reports whether the endpoints are Unix sockets without TLS, such as admin sockets.
// etcdctl would use TLS on them if it were given certificates.
func isPlainSocket(own contexts.Context, endpoints []string) bool {
	return !slices.ContainsFunc(endpoints, func(e string) bool {
		path, ok := strings.CutPrefix(e, contexts.SocketScheme)
		return !ok || slices.Contains(own.Endpoints, "unixs://"+path)
	})
}

// needsAllMembers reports whether an etcdctl command line may address members other than the one
// that serves the admin socket. A key with the name of such a command only causes a detour.
func needsAllMembers(args []string) bool {
	return hasFlag(args, "cluster") || slices.ContainsFunc(args, func(a string) bool { return a == "endpoint" || a == "defrag" || a == "move-leader" })
}

// etcdctlSetting returns the value of an etcdctl flag or of the corresponding environment variable.
func etcdctlSetting(flag string, args, env []string) (value string, ok bool) {
	for i, a := range beforeDashes(args) {
		if v, is := strings.CutPrefix(a, "--"+flag+"="); is {
			value, ok = v, true
		} else if a == "--"+flag {
			if ok = true; i+1 < len(args) {
				value = args[i+1]
			}
		}
	}
	for _, e := range env {
		if v, is := strings.CutPrefix(e, "ETCDCTL_"+strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))+"="); is && !ok {
			value, ok = v, true
		}
	}
	return value, ok
}

// belongsToContext reports whether the endpoints belong to the context's cluster. The result is
// true if the context lists any of the endpoints, or if the first reachable server presents a
// certificate from that cluster. The client certificate is never sent to any other server. If no
// server is reachable, belongsToContext returns true so that etcdctl reports the connection error.
func belongsToContext(own contexts.Context, endpoints []string) bool {
	host := func(endpoint string) string {
		_, rest, ok := strings.Cut(endpoint, "://")
		if !ok {
			rest = endpoint
		}
		return strings.TrimSpace(rest)
	}
	if slices.ContainsFunc(endpoints, func(e string) bool {
		return slices.ContainsFunc(own.Endpoints, func(o string) bool { return host(o) == host(e) })
	}) {
		return true
	}
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	for _, e := range endpoints {
		if strings.HasPrefix(e, "unix") {
			return true
		}
		if c, err := (&net.Dialer{}).DialContext(ctx, "tcp", host(e)); err == nil {
			defer c.Close()
			return hasClusterCertificate(ctx, own, c, host(e))
		}
	}
	return true
}

// hasClusterCertificate reports whether the server at the other end of c presents a certificate
// from the context's cluster.
func hasClusterCertificate(ctx context.Context, own contexts.Context, c net.Conn, address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}
	stop := context.AfterFunc(ctx, func() { c.Close() })
	defer stop()
	_, err = authn.SecureForeign(ctx, c, cmdutil.OutboundTLS(own), authn.Target{Host: host}, cmdutil.ClientEnv())
	var name x509.HostnameError
	return err == nil || errors.As(err, &name) // etcdctl will report the host name mismatch
}

// probeTimeout is the timeout for determining which cluster an endpoint belongs to.
const probeTimeout = 2 * time.Second

// needsServer reports whether an etcdctl command line connects to a server at all.
func needsServer(args []string) bool {
	words := commandWords(args)
	return len(words) > 0 && !slices.Contains([]string{"help", "version", "completion", "options"}, words[0]) &&
		!hasHelpFlag(args) && !movedToEtcdutl(args)
}
