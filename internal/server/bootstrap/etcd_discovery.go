package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/peerapi"
)

var (
	errDiscoveryJoins    = fault.New(fault.Invalid, "--discovery cannot be used with --initial-cluster-state=existing")
	errDiscoveryRestores = fault.New(fault.Invalid, "--discovery cannot find the members of a restored snapshot")
	errTwoSources        = fault.New(fault.Invalid, config.ErrConflictingBootstrap.Error())
	errOtherCluster      = fault.New(fault.Conflict, "a member that registered with the discovery service already belongs to another cluster")
)

// etcdDiscovery finds the members of a new cluster as etcd does.
type etcdDiscovery struct {
	config *config.Config
	env    authn.Env

	// token is set once the members were found through a discovery service. The initial IDs derive
	// from it. It is a secret, so it does not become the cluster token, which backups contain.
	token string
}

// checkURL refuses the settings of an empty member that contradict its discovery URL. The
// flag parser leaves this check to the bootstrap, because a member with data ignores the URL.
func (e *etcdDiscovery) checkURL() error {
	b := &e.config.Bootstrap
	switch joins := b.State == "existing"; {
	case b.Discovery.URL == "":
	case joins && b.OnlyDiscoveryURL():
		return errDiscoveryJoins.WithHint("discovery only bootstraps a new cluster. To join a running cluster, %s", joinInstead)
	case joins:
		e.env.Log.Warn("--discovery has no effect, because this member joins a running cluster")
	case b.OnlyDiscoveryURL():
	case b.Discovery.URLFromFlag:
		return errTwoSources.WithHint("remove either --discovery or the other list of members, in the same way on every new member")
	default:
		e.env.Log.Warn("the discovery URL has no effect, because --initial-cluster, --discovery-srv or --discovery-endpoints is set",
			"hint", "remove ETCD_DISCOVERY or the key discovery in the configuration file")
	}
	return nil
}

// checkRestore handles a snapshot that was restored without a member list, if the flags have only a
// discovery URL. A member with data does not register, so each host would form its own cluster.
func (e *etcdDiscovery) checkRestore() error {
	const remedy = "to form one cluster, start every member with the complete --initial-cluster instead of the discovery URL. " +
		"Alternatively, start one member once with --force-new-cluster, and add the others with `etcdctl member add`"
	c := e.config
	switch {
	case !c.Bootstrap.OnlyDiscoveryURL():
		return nil
	case c.Bootstrap.Discovery.URLFromFlag:
		return errDiscoveryRestores.WithHint("%s", remedy)
	}
	e.env.Log.Warn("the discovery URL has no effect on a restored snapshot: this member forms a cluster alone, separate from any other host that restored the snapshot",
		"hint", "if the cluster should have more members, stop them and restore the snapshot again; "+remedy)
	c.Bootstrap.InitialCluster = c.Name + "=" + strings.Join(c.Advertise.Peer.Strings(), ","+c.Name+"=")
	return nil
}

// find discovers the initial cluster through DNS or a discovery service, if either is configured.
func (e *etcdDiscovery) find(ctx context.Context) (err error) {
	b := &e.config.Bootstrap
	var service registry
	var token string
	switch {
	case b.SRVDomain != "":
		b.InitialCluster, err = e.lookupSRV(ctx)
		return err
	case len(b.Discovery.Endpoints) > 0:
		token = b.Discovery.Token
		service, err = e.openV3(b.Discovery)
	case b.OnlyDiscoveryURL():
		// etcd derives the IDs from the whole URL. A trailing slash on only some hosts would give
		// them another cluster ID.
		token = strings.TrimRight(b.Discovery.URL, "/")
		service, err = e.openV2(b.Discovery)
	default:
		return nil
	}
	if err != nil {
		return fmt.Errorf("discovery: %w", err)
	}
	defer service.close()
	r := &registrar{service: service, token: token, name: e.config.Name, urls: e.config.Advertise.Peer.Strings(), log: e.env.Log}
	found, err := r.run(ctx)
	if err != nil {
		return fmt.Errorf("discovery: %w", err)
	}
	b.InitialCluster, e.token = found, token
	return nil
}

// checkPeers refuses to bootstrap if a registered peer runs in a cluster with another ID. That
// happens if the peer spells the URL differently, or if the size or the registrations were changed
// after the peer had bootstrapped.
func (e *etcdDiscovery) checkPeers(cluster uint64, peers map[string]*peerapi.PeerStatus) error {
	for url, s := range peers {
		if e.token != "" && s.Cluster != 0 && s.Cluster != cluster && s.Origin == nil {
			return errOtherCluster.WithHint("the member at %s belongs to cluster %s. Check that all members spell the discovery URL or token identically. "+
				"To join that cluster, %s. For a new cluster, %s", url, hexID(s.Cluster), joinInstead, useNewToken)
		}
	}
	return nil
}

// warnIfInsecure logs an insecure connection to the discovery service.
func (e *etcdDiscovery) warnIfInsecure(d config.Discovery, usesTLS bool) {
	switch {
	case !usesTLS:
		e.env.Log.Warn("weakened: the discovery service is accessed in plaintext, so an attacker on the network can control the member list")
	case d.InsecureSkipVerify:
		e.env.Log.Warn("weakened: --discovery-insecure-skip-tls-verify: the discovery service is not authenticated, so an attacker on the network can control the member list")
	}
}

func discoveryTLS(d config.Discovery) authn.Outbound {
	return authn.Outbound{CertFile: d.CertFile, KeyFile: d.KeyFile, CAFile: d.CACertFile, SkipVerify: d.InsecureSkipVerify}
}

// discoveryLogin returns the credentials for the discovery service.
func discoveryLogin(d config.Discovery) (user, password string) {
	if name, password, ok := strings.Cut(d.User, ":"); ok && d.Password == "" {
		return name, password
	}
	return d.User, d.Password
}

// lookupSRV looks up the domain's _etcd-server-ssl._tcp and _etcd-server._tcp records. Plain DNS is
// not authenticated, so members without TLS are logged as an insecure setting.
func (e *etcdDiscovery) lookupSRV(ctx context.Context) (string, error) {
	c := e.config
	suffix := ""
	if c.Bootstrap.SRVName != "" {
		suffix = "-" + c.Bootstrap.SRVName
	}
	var parts []string
	var errs []error
	other := 0
	for _, s := range []struct{ service, scheme string }{{"etcd-server-ssl", "https"}, {"etcd-server", "http"}} {
		_, records, err := net.DefaultResolver.LookupSRV(ctx, s.service+suffix, "tcp", c.Bootstrap.SRVDomain)
		if err != nil {
			errs = append(errs, fmt.Errorf("error querying DNS SRV records for _%s: %w", s.service+suffix, err))
			continue
		}
		for _, r := range records {
			address := net.JoinHostPort(strings.TrimSuffix(r.Target, "."), strconv.Itoa(int(r.Port)))
			name := strconv.Itoa(other)
			if i := slices.IndexFunc(c.Advertise.Peer, func(u url.URL) bool { return u.Scheme == s.scheme && peerapi.SameAddress(ctx, u.Host, address) }); i >= 0 {
				name, address = c.Name, c.Advertise.Peer[i].Host
			} else {
				other++
			}
			parts = append(parts, name+"="+s.scheme+"://"+address)
			e.env.Log.Info("got bootstrap from DNS for etcd-server", "node", parts[len(parts)-1])
		}
		if s.scheme == "http" && len(records) > 0 {
			e.env.Log.Warn("weakened: members without TLS were discovered through DNS, so an attacker who controls DNS controls the member list")
		}
	}
	if len(parts) == 0 {
		return "", errors.Join(errs...)
	}
	if !slices.ContainsFunc(parts, func(p string) bool { return strings.HasPrefix(p, c.Name+"=") }) {
		return "", fmt.Errorf("cannot find local etcd member %q in SRV records", c.Name)
	}
	return strings.Join(parts, ","), nil
}
