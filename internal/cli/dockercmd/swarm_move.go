package dockercmd

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/swarm"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
)

const cfsslSign = "/api/v1/cfssl/sign"

var errOtherExternalCA = swarm.ErrRefused.WithHint("the swarm uses another external CA; migrate the swarm to its built-in CA first. If the external CA is in this cluster, run: holdfast swarm leave NAME")

// mover migrates a swarm to or from a Holdfast CA. A mover connects to a swarm manager and to the
// cluster, which authorizes the migration.
type mover struct {
	cmdutil.Target
	name     string // name of the CA
	socket   string
	manager  *swarm.Manager
	progress io.Writer
}

func (m *mover) flags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&m.socket, "docker", defaultSocket(), "Docker socket of the swarm manager")
	m.Target.AddFlags(cmd)
	cmdutil.AddResultFlag(cmd)
}

// defaultSocket returns DOCKER_HOST if it is a Unix socket, and Docker's default socket otherwise.
func defaultSocket() string {
	if host := os.Getenv("DOCKER_HOST"); strings.HasPrefix(host, "unix://") {
		return host
	}
	return swarm.Socket
}

func (m *mover) open(cmd *cobra.Command, name string) (err error) {
	m.name, m.progress = name, cmd.ErrOrStderr()
	m.manager, err = swarm.NewManager(m.socket)
	return err
}

func newSwarmMove() *cobra.Command {
	var m mover
	var urls []string
	cmd := &cobra.Command{
		Use: "move NAME --url URL", Short: "Migrate an existing swarm to a Holdfast CA", Args: cobra.ExactArgs(1),
		Long: `Migrate an existing swarm to the specified CA without service downtime. Run the
command as root on a manager, with the certificate of an admin or a
ca-operator. The managers must be able to reach the URL that is set with
"holdfast server --listen-cfssl". Repeat --url for each member that serves the
CA. The swarm tries the next URL when a member does not respond.

Every node receives a new certificate, typically within seconds. The swarm
trusts both CAs until every node has a new certificate. The migration does not
complete while any node is down. Start any unavailable node, or remove it with
"docker node rm --force". The command waits for completion. If the command is
interrupted, the migration continues, and you can run the command again to
resume waiting. The migration changes the swarm's join tokens.

If the swarm already uses the CA, the command updates the CA URLs.`,
		Example: `  holdfast swarm move swarm --url https://a.example.com:8888 \
      --url https://b.example.com:8888`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(urls) == 0 {
				return cmdutil.UsageError(errors.New("--url is required: specify the URL at which the server serves the CA, as in --listen-cfssl"))
			}
			for i, u := range urls {
				parsed, err := url.Parse(u)
				if err != nil || parsed.Scheme != "https" || parsed.Host == "" || strings.Trim(parsed.Path, "/") != "" {
					return cmdutil.UsageError(fmt.Errorf("--url %q: expected https://HOST:PORT", u))
				}
				urls[i] = "https://" + parsed.Host + cfsslSign
			}
			if err := m.open(cmd, args[0]); err != nil {
				return err
			}
			return m.moveIn(cmd, urls)
		},
	}
	cmd.Flags().StringSliceVar(&urls, "url", nil, "URL of the CA, such as https://ca.example.com:8888 (comma-separated or repeated)")
	m.flags(cmd)
	return cmd
}

func newSwarmLeave() *cobra.Command {
	var m mover
	var shared bool
	cmd := &cobra.Command{
		Use: "leave NAME", Short: "Return a swarm to Docker's built-in CA", Args: cobra.ExactArgs(1),
		Long: `Migrate a swarm from the specified CA back to Docker's built-in CA without
service downtime. Run the command as root on a manager, with the certificate of
an admin or a ca-operator. As with "holdfast swarm move", every node receives a
new certificate, and the command waits until all nodes are migrated. The
previous node certificates are then revoked.

A CA cannot be rotated while it is in use by a swarm. To rotate the CA, run this
command, then "holdfast rotate ca NAME", and then move the swarm back.`,
		Example: "  holdfast swarm leave swarm",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := m.open(cmd, args[0]); err != nil {
				return err
			}
			return m.moveAway(cmd, shared)
		},
	}
	cmd.Flags().BoolVar(&shared, "shared", false, "proceed even if other swarms use the same CA; this swarm's managers can then take control of those swarms")
	m.flags(cmd)
	return cmd
}

// root returns a root certificate for the swarm that has the CA's key and subject, and the digest
// of its key.
func (m *mover) root(ctx context.Context) (pem string, digest string, err error) {
	answer, err := api.SwarmRoot.At(m.name).Call(ctx, &m.Target, api.None{})
	if err != nil {
		return "", "", err
	}
	certificates, err := certs.ParseCertificates([]byte(answer.Root))
	if err != nil {
		return "", "", fmt.Errorf("invalid response from the server: %w", err)
	}
	return answer.Root, certs.KeyDigest(certificates[0]), nil
}

// reportState reports the swarm's migration state to the cluster.
func (m *mover) reportState(ctx context.Context, s *swarm.Swarm, b admintypes.SwarmBody) error {
	for {
		answer, err := api.MoveSwarm.At(m.name, s.ID).Call(ctx, &m.Target, b)
		if err != nil || !answer.More {
			return err
		}
	}
}

func (m *mover) moveIn(cmd *cobra.Command, urls []string) error {
	ctx, out := cmd.Context(), cmdutil.Notes(cmd)
	s, err := m.manager.Inspect(ctx)
	if err != nil {
		return err
	}
	root, key, err := m.root(ctx)
	if err != nil {
		return err
	}
	usesCA := certs.KeyDigest(s.Root) == key
	switch {
	case usesCA && s.Rotating:
		return swarm.ErrRefused.WithHint("the swarm is migrating to its own CA; run `holdfast swarm leave %s` to wait for the migration to complete", m.name)
	case usesCA && slices.Equal(urls, s.URLs):
	case usesCA:
		if err := m.explainRejection(ctx, m.manager.UseAuthority(ctx, s, s.RootPEM, urls), urls, s.RootPEM); err != nil {
			return err
		}
		cmdutil.PrintChanges(out, "the swarm "+s.ID, cmdutil.SettingChanges([]cmdutil.Setting{{Name: "URLs", Value: strings.Join(s.URLs, ", ")}}, []cmdutil.Setting{{Name: "URLs", Value: strings.Join(urls, ", ")}}))
	case s.Rotating && (s.Next == nil || certs.KeyDigest(s.Next) != key):
		return swarm.ErrRefused.WithHint("the swarm is already migrating to another CA; wait until `docker info` no longer shows a root rotation")
	default:
		if err := m.reportState(ctx, s, admintypes.SwarmBody{Way: pkitypes.SwarmIn, Roots: s.RootPEM}); err != nil {
			return err
		}
		if s.Rotating {
			break // an earlier command started the migration
		}
		err := m.manager.UseAuthority(ctx, s, root, urls)
		if len(s.URLs) > 0 && swarm.RefusedAs(err, swarm.Unreachable) { // Docker reports the current CA as unreachable
			err = errOtherExternalCA
		}
		if err := m.explainRejection(ctx, err, urls, root); err != nil {
			return errors.Join(err, m.reportState(ctx, s, admintypes.SwarmBody{Way: pkitypes.SwarmStays}))
		}
	}
	if s, err = m.wait(ctx, func(root *x509.Certificate) bool { return certs.KeyDigest(root) == key }); err != nil {
		return err
	}
	if err := m.reportState(ctx, s, admintypes.SwarmBody{Way: pkitypes.SwarmStays}); err != nil {
		return err
	}
	certified := slices.DeleteFunc(slices.Clone(s.Nodes), func(n swarm.Node) bool { return n.Issuer != key })
	fmt.Fprintf(out, "swarm %s uses CA %s: %d nodes have certificates from it\n", s.ID, m.name, len(certified))
	if !usesCA {
		fmt.Fprintln(out, "its join tokens have changed; run: docker swarm join-token worker")
	}
	return cmdutil.PrintIfJSON(cmd, map[string]any{"swarm": s.ID, "authority": m.name, "nodes": len(s.Nodes), "urls": urls})
}

func (m *mover) moveAway(cmd *cobra.Command, shared bool) error {
	ctx := cmd.Context()
	s, err := m.manager.Inspect(ctx)
	if err != nil {
		return err
	}
	_, key, err := m.root(ctx)
	if err != nil {
		return err
	}
	own := func(root *x509.Certificate) bool { return certs.KeyDigest(root) != key }
	if !own(s.Root) && !s.Rotating {
		if s.Root.MaxPathLen == 0 && s.Root.MaxPathLenZero {
			return swarm.ErrRefused.WithHint("the swarm's root was created by an earlier release of Holdfast and cannot cross-sign another CA. Create a new swarm (docker swarm leave)")
		}
		if err := m.reportState(ctx, s, admintypes.SwarmBody{Way: pkitypes.SwarmAway, Shared: shared}); err != nil {
			return err
		}
		if err := m.explainRejection(ctx, m.manager.UseOwn(ctx, s), s.URLs, s.RootPEM); err != nil {
			return errors.Join(err, m.reportState(ctx, s, admintypes.SwarmBody{Way: pkitypes.SwarmStays}))
		}
	}
	if s, err = m.wait(ctx, own); err != nil {
		return err
	}
	if len(s.URLs) > 0 {
		if err := m.manager.RemoveExternalCAs(ctx, s); err != nil {
			return err
		}
	}
	if err := m.reportState(ctx, s, admintypes.SwarmBody{Way: pkitypes.SwarmGone}); err != nil {
		return err
	}
	result := map[string]any{"swarm": s.ID, "nodes": len(s.Nodes)}
	return cmdutil.PrintResult(cmd, result, "swarm %s now has its own CA; its join tokens have changed\n", s.ID)
}

// wait blocks until every node has a certificate from a root that satisfies isTarget. Progress is
// printed while waiting.
func (m *mover) wait(ctx context.Context, isTarget func(root *x509.Certificate) bool) (*swarm.Swarm, error) {
	printed, failed := "", 0
	for range wait.NowAndEvery(ctx, 500*time.Millisecond) {
		s, err := m.manager.Inspect(ctx)
		switch {
		case err == nil && !s.Rotating && isTarget(s.Root):
			return s, nil
		case err == nil && !s.Rotating:
			return nil, swarm.ErrRefused.WithHint("the swarm's CA rotation was aborted, by the swarm or by another user; check the dockerd log")
		case err == nil:
			failed = 0
			if text := migrationProgress(s); text != printed {
				printed = text
				fmt.Fprintln(m.progress, text)
			}
		case ctx.Err() != nil || failed > 60: // errors are retried, because a new leader may be elected
			return nil, err
		default:
			failed++
		}
	}
	return nil, fmt.Errorf("the migration continues in the background; run the command again to wait for completion: %w", ctx.Err())
}

// migrationProgress describes the progress of the migration, and names the nodes that delay it
// because they are not ready.
func migrationProgress(s *swarm.Swarm) string {
	previous, count := certs.KeyDigest(s.Root), 0
	var down []string
	for _, n := range s.Nodes {
		if n.Issuer != previous {
			continue
		}
		count++
		if n.State != "ready" {
			down = append(down, fmt.Sprintf("%s is %s: start it, or run docker node rm --force %s", n.Host, n.State, n.ID))
		}
	}
	text := fmt.Sprintf("%d of %d nodes have new certificates", len(s.Nodes)-count, len(s.Nodes))
	if len(down) > 0 {
		text += "; " + strings.Join(down, "; ")
	}
	return text
}

// explainRejection adds a diagnosis to err if Docker rejected the external CA. For an unreachable
// CA, the diagnosis includes the result of connecting to each URL from this host.
func (m *mover) explainRejection(ctx context.Context, err error, urls []string, root string) error {
	switch {
	case swarm.RefusedAs(err, "from one external CA to a different"):
		return errOtherExternalCA
	case swarm.RefusedAs(err, swarm.NotCrossSigned):
		return swarm.ErrRefused.WithHint("%s. Check the logs of the members that serve %s for the reason", fault.From(err).Hint, m.name)
	case !swarm.RefusedAs(err, swarm.Unreachable):
		return err
	}
	var seen []string
	for _, u := range urls {
		text := "reachable from this host"
		if err := probeCA(ctx, u, root); err != nil {
			text = err.Error()
		}
		seen = append(seen, strings.TrimSuffix(u, cfsslSign)+": "+text)
	}
	return swarm.ErrRefused.WithHint("the swarm's leader cannot connect to the CA. %s. Check that a member serves the CA (holdfast server --listen-cfssl %s=URL)", strings.Join(seen, "; "), m.name)
}

// probeCA connects to an external CA as a swarm manager would, trusting only root.
func probeCA(ctx context.Context, address, root string) error {
	u, err := url.Parse(address)
	if err != nil {
		return err
	}
	port := u.Port()
	if port == "" {
		port = "443"
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	c, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(u.Hostname(), port))
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = authn.SecureForeign(ctx, c, authn.Outbound{CAs: []byte(root)}, authn.Target{Host: u.Hostname()}, cmdutil.ClientEnv())
	return err
}
