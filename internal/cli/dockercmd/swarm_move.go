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

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/swarm"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
)

const cfsslSign = "/api/v1/cfssl/sign"

// mover takes one swarm to an authority, or away from it: at the cluster, which allows it, and at a manager of the swarm.
type mover struct {
	cmdutil.Target
	name     string // of the authority
	socket   string
	manager  *swarm.Manager
	progress io.Writer
}

func (m *mover) flags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&m.socket, "docker", defaultSocket(), "the manager's socket")
	m.Target.AddFlags(cmd)
	cmdutil.AddResultFlag(cmd)
}

// defaultSocket is where docker connects to, if that is a local socket.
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
		Use: "move NAME --url URL", Short: "Make the authority NAME the CA of a swarm that exists", Args: cobra.ExactArgs(1),
		Long: `Make the authority NAME the CA of a swarm that exists, while its services run. Run it as root on a manager; to the cluster it needs an admin's
certificate. The managers have to reach the URL, which is the one of "holdfast server --listen-cfssl". Give it once for each member that serves
the authority: a swarm takes the next one when one does not answer.

Every node gets a new certificate, which takes seconds. The swarm trusts both CAs until the last node has one, so a node that is down holds up
the end, but nothing else: start it, or remove it with "docker node rm --force". The command waits for the end. If it is ended before, the swarm
goes on, and the same command waits again. Join tokens are new afterwards.

Of a swarm that has the authority already, it changes the URLs.`,
		Example: `  holdfast swarm move swarm --url https://a.example.com:8888 \
      --url https://b.example.com:8888`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(urls) == 0 {
				return cmdutil.UsageError(errors.New("--url is missing: the URL of the authority on the server, as in --listen-cfssl"))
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
	cmd.Flags().StringSliceVar(&urls, "url", nil, "URL of the authority, such as https://ca.example.com:8888; several, or the flag several times")
	m.flags(cmd)
	return cmd
}

func newSwarmLeave() *cobra.Command {
	var m mover
	var shared bool
	cmd := &cobra.Command{
		Use: "leave NAME", Short: "Give a swarm whose CA is the authority NAME a CA of its own again", Args: cobra.ExactArgs(1),
		Long: `Give a swarm whose CA is the authority NAME a CA of its own again, Docker's, while its services run. Run it as root on a manager; to the cluster it
needs an admin's certificate. As with "holdfast swarm move", every node gets a new certificate, and the command waits for the last one. Then the
authority revokes those that it had issued to the nodes.

An authority is replaced (holdfast rotate ca NAME) while no swarm has it: leave, replace it, and move again.`,
		Example: "  holdfast swarm leave swarm",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := m.open(cmd, args[0]); err != nil {
				return err
			}
			return m.moveAway(cmd, shared)
		},
	}
	cmd.Flags().BoolVar(&shared, "shared", false, "also if other swarms have the authority as their CA, and the managers of this one may do everything in them")
	m.flags(cmd)
	return cmd
}

// root returns a root for the swarm: the authority's key and name.
func (m *mover) root(ctx context.Context) (pem string, digest string, err error) {
	var answer admintypes.SwarmRoot
	if err := cmdutil.Call(ctx, &m.Target, cmdutil.AuthorityPath(m.name, "/swarm-root"), nil, &answer); err != nil {
		return "", "", err
	}
	certificates, err := certs.ParseCertificates([]byte(answer.Root))
	if err != nil {
		return "", "", fmt.Errorf("the server's answer: %w", err)
	}
	return answer.Root, certs.KeyDigest(certificates[0]), nil
}

// allow tells the cluster what the swarm does.
func (m *mover) allow(ctx context.Context, s *swarm.Swarm, b admintypes.SwarmBody) error {
	for {
		var answer admintypes.SwarmAnswer
		err := cmdutil.Call(ctx, &m.Target, cmdutil.AuthorityPath(m.name, "/swarms/"+s.ID), b, &answer)
		if err != nil || !answer.More {
			return err
		}
	}
}

func (m *mover) moveIn(cmd *cobra.Command, urls []string) error {
	ctx, out := cmd.Context(), cmdutil.Notes(cmd)
	s, err := m.manager.Look(ctx)
	if err != nil {
		return err
	}
	root, key, err := m.root(ctx)
	if err != nil {
		return err
	}
	here := certs.KeyDigest(s.Root) == key
	switch {
	case here && s.Rotating:
		return swarm.ErrRefused.WithHint("the swarm is getting a CA of its own: wait for that with `holdfast swarm leave %s`", m.name)
	case here && slices.Equal(urls, s.URLs):
	case here:
		if err := m.refused(ctx, m.manager.UseAuthority(ctx, s, s.RootPEM, urls), urls, s.RootPEM); err != nil {
			return err
		}
		cmdutil.PrintChanges(out, "the swarm "+s.ID, cmdutil.SettingChanges([]cmdutil.Setting{{Name: "URLs", Value: strings.Join(s.URLs, ", ")}}, []cmdutil.Setting{{Name: "URLs", Value: strings.Join(urls, ", ")}}))
	case s.Rotating && (s.Next == nil || certs.KeyDigest(s.Next) != key):
		return swarm.ErrRefused.WithHint("the swarm is getting another CA already; wait until `docker info` says nothing of a root rotation")
	default:
		if err := m.allow(ctx, s, admintypes.SwarmBody{Way: pkitypes.SwarmIn, Roots: s.RootPEM}); err != nil {
			return err
		}
		if s.Rotating {
			break // an earlier command has begun
		}
		if err := m.refused(ctx, m.manager.UseAuthority(ctx, s, root, urls), urls, root); err != nil {
			return errors.Join(err, m.allow(ctx, s, admintypes.SwarmBody{Way: pkitypes.SwarmStays}))
		}
	}
	if s, err = m.wait(ctx, func(root *x509.Certificate) bool { return certs.KeyDigest(root) == key }); err != nil {
		return err
	}
	if err := m.allow(ctx, s, admintypes.SwarmBody{Way: pkitypes.SwarmStays}); err != nil {
		return err
	}
	fmt.Fprintf(out, "the CA of the swarm %s is %s: %d nodes have certificates of it\n", s.ID, m.name, len(s.Nodes))
	if !here {
		fmt.Fprintln(out, "its join tokens are new: docker swarm join-token worker")
	}
	return cmdutil.PrintIfJSON(cmd, map[string]any{"swarm": s.ID, "authority": m.name, "nodes": len(s.Nodes), "urls": urls})
}

func (m *mover) moveAway(cmd *cobra.Command, shared bool) error {
	ctx := cmd.Context()
	s, err := m.manager.Look(ctx)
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
			return swarm.ErrRefused.WithHint("its root is from an earlier release of Holdfast, and allows no CA that the next one could be below. Make a new swarm (docker swarm leave)")
		}
		if err := m.allow(ctx, s, admintypes.SwarmBody{Way: pkitypes.SwarmAway, Shared: shared}); err != nil {
			return err
		}
		if err := m.refused(ctx, m.manager.UseOwn(ctx, s), s.URLs, s.RootPEM); err != nil {
			return errors.Join(err, m.allow(ctx, s, admintypes.SwarmBody{Way: pkitypes.SwarmStays}))
		}
	}
	if s, err = m.wait(ctx, own); err != nil {
		return err
	}
	if len(s.URLs) > 0 {
		if err := m.manager.ForgetURLs(ctx, s); err != nil {
			return err
		}
	}
	if err := m.allow(ctx, s, admintypes.SwarmBody{Way: pkitypes.SwarmGone}); err != nil {
		return err
	}
	result := map[string]any{"swarm": s.ID, "nodes": len(s.Nodes)}
	return cmdutil.PrintResult(cmd, result, "the swarm %s has a CA of its own; its join tokens are new\n", s.ID)
}

// wait waits until every node has a certificate of the root that there reports, and says what it waits for.
func (m *mover) wait(ctx context.Context, there func(root *x509.Certificate) bool) (*swarm.Swarm, error) {
	tick := time.NewTicker(500 * time.Millisecond)
	defer tick.Stop()
	said, failed := "", 0
	for {
		s, err := m.manager.Look(ctx)
		switch {
		case err == nil && !s.Rotating && there(s.Root):
			return s, nil
		case err == nil && !s.Rotating:
			return nil, swarm.ErrRefused.WithHint("the swarm has given up the change of its CA, or somebody else has: see the log of dockerd")
		case err == nil:
			failed = 0
			if text := waitsFor(s); text != said {
				said = text
				fmt.Fprintln(m.progress, text)
			}
		case ctx.Err() != nil || failed > 60: // another manager may become the leader meanwhile
			return nil, err
		default:
			failed++
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("the swarm goes on without this command; run it again to see the end: %w", ctx.Err())
		case <-tick.C:
		}
	}
}

// waitsFor names the nodes that have no certificate of the next root yet.
func waitsFor(s *swarm.Swarm) string {
	former, count := certs.KeyDigest(s.Root), 0
	var down []string
	for _, n := range s.Nodes {
		if n.Issuer != former {
			continue
		}
		count++
		if n.State != "ready" {
			down = append(down, fmt.Sprintf("%s is %s: start it, or docker node rm --force %s", n.Host, n.State, n.ID))
		}
	}
	text := fmt.Sprintf("%d of %d nodes have new certificates", len(s.Nodes)-count, len(s.Nodes))
	if len(down) > 0 {
		text += "; " + strings.Join(down, "; ")
	}
	return text
}

// refused completes Docker's refusal to have an external CA with what this host sees there.
func (m *mover) refused(ctx context.Context, err error, urls []string, root string) error {
	switch {
	case swarm.RefusedAs(err, "from one external CA to a different"):
		return swarm.ErrRefused.WithHint("the swarm has another external CA: give it one of its own first. If that is an authority here: holdfast swarm leave NAME")
	case swarm.RefusedAs(err, swarm.NotCrossSigned):
		return swarm.ErrRefused.WithHint("%s. The members that serve %s say in their log why they refused it", fault.From(err).Hint, m.name)
	case !swarm.RefusedAs(err, swarm.Unreachable):
		return err
	}
	var seen []string
	for _, u := range urls {
		text := "answers this host"
		if err := reach(ctx, u, root); err != nil {
			text = err.Error()
		}
		seen = append(seen, strings.TrimSuffix(u, cfsslSign)+": "+text)
	}
	return swarm.ErrRefused.WithHint("the leader of the swarm gets no connection to the authority. %s. Does a member serve it (holdfast server --listen-cfssl %s=URL)?", strings.Join(seen, "; "), m.name)
}

// reach connects to an external CA as a manager does, which trusts the root only.
func reach(ctx context.Context, address, root string) error {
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
