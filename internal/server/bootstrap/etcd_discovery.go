package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/state"
)

// Errors of etcd's discovery protocol, with etcd's messages.
var (
	errDuplicateSelf = fault.New(fault.Conflict, "found duplicate id in discovery service")
	errClusterFull   = fault.New(fault.Conflict, "discovery service: cluster is full")
	errNoSize        = fault.New(fault.NotFound, "discovery service: size key not found")
)

// etcdDiscovery finds the members of a new cluster as etcd does.
type etcdDiscovery struct {
	config *config.Config
	env    authn.Env
}

// find discovers the initial cluster through DNS or a discovery cluster, if either is configured.
func (e *etcdDiscovery) find(ctx context.Context) error {
	b := &e.config.Bootstrap
	switch {
	case b.SRVDomain != "":
		found, err := e.lookupSRV(ctx)
		if err != nil {
			return err
		}
		b.InitialCluster = found
		return nil
	case len(b.Discovery.Endpoints) > 0:
		found, err := e.discoverThroughCluster(ctx)
		if err != nil {
			return fmt.Errorf("discovery: %w", err)
		}
		b.InitialCluster, b.Token = found, b.Discovery.Token
		return nil
	}
	return nil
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

// discoverThroughCluster implements etcd's v3 discovery. Members register under a token in another
// cluster until their number reaches the value of the size key.
func (e *etcdDiscovery) discoverThroughCluster(ctx context.Context) (string, error) {
	d := e.config.Bootstrap.Discovery
	client, err := e.discoveryClient(d)
	if err != nil {
		return "", err
	}
	defer client.Close()
	prefix := "/_etcd/registry/" + d.Token + "/"
	size, err := discoverySize(ctx, client, prefix+"_config/size", d.RequestTimeout)
	if err != nil {
		return "", err
	}
	own := fmt.Sprintf("%x", state.MemberID(e.config.Advertise.Peer.Strings(), d.Token))
	r := &registry{client: client, prefix: prefix + "members/", size: size, timeout: d.RequestTimeout, log: e.env.Log}
	members, revision, err := r.list(ctx)
	if err != nil {
		return "", err
	}
	if slices.ContainsFunc(members, func(m registered) bool { return m.id == own }) {
		return "", errDuplicateSelf.WithHint("this member has already registered. To create a new cluster, use a new discovery token. If the member lost its disk, remove it from its cluster " +
			"with `etcdctl member remove`, add it again with `etcdctl member add`, and start it with --initial-cluster and --initial-cluster-state=existing")
	}
	if len(members) >= size {
		return "", errClusterFull.WithHint("%d members have already registered; use a new discovery token for a new cluster", len(members))
	}
	value := ""
	for i, u := range e.config.Advertise.Peer.Strings() {
		if i > 0 {
			value += ","
		}
		value += e.config.Name + "=" + u
	}
	if err := r.put(ctx, own, value); err != nil {
		return "", err
	}
	return r.wait(ctx, own, revision)
}

func (e *etcdDiscovery) discoveryClient(d config.Discovery) (*clientv3.Client, error) {
	c := clientv3.Config{
		Endpoints: d.Endpoints, DialTimeout: d.DialTimeout, DialKeepAliveTime: d.KeepaliveTime, DialKeepAliveTimeout: d.KeepaliveTimeout,
		Username: d.User, Password: d.Password,
	}
	if name, password, ok := strings.Cut(d.User, ":"); ok && d.Password == "" {
		c.Username, c.Password = name, password
	}
	secure := slices.ContainsFunc(d.Endpoints, func(e string) bool { return strings.HasPrefix(e, "https://") || strings.HasPrefix(e, "unixs://") })
	if !secure && (d.CACertFile != "" || d.CertFile != "" || !d.InsecureTransport) {
		secure = true
	}
	if !secure {
		e.env.Log.Warn("weakened: the discovery service is accessed in plaintext, so an attacker on the network can control the member list")
		return clientv3.New(c)
	}
	if d.InsecureSkipVerify {
		e.env.Log.Warn("weakened: --discovery-insecure-skip-tls-verify: the discovery service is not authenticated, so an attacker on the network can control the member list")
	}
	var err error
	c.TLS, err = authn.OutboundConfig(authn.Outbound{CertFile: d.CertFile, KeyFile: d.KeyFile, CAFile: d.CACertFile, SkipVerify: d.InsecureSkipVerify}, e.env)
	if err != nil {
		return nil, err
	}
	return clientv3.New(c)
}

func discoverySize(ctx context.Context, client *clientv3.Client, key string, timeout time.Duration) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	resp, err := client.Get(ctx, key)
	if err != nil {
		return 0, err
	}
	if len(resp.Kvs) == 0 {
		return 0, errNoSize.WithHint("write the number of initial members to %s first", key)
	}
	size, err := strconv.Atoi(string(resp.Kvs[0].Value))
	if err != nil || size <= 0 || size > 99 {
		return 0, fmt.Errorf("invalid cluster size %q", resp.Kvs[0].Value)
	}
	return size, nil
}

// registered is a member that has registered with the discovery service.
type registered struct {
	id, value string
	created   int64
}

// registry accesses the keys under one token in the discovery cluster.
type registry struct {
	client  *clientv3.Client
	prefix  string
	size    int
	timeout time.Duration
	log     *slog.Logger
}

// list returns the registered members in the order of registration.
func (r *registry) list(ctx context.Context) ([]registered, int64, error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	resp, err := r.client.Get(ctx, r.prefix, clientv3.WithPrefix())
	if err != nil {
		return nil, 0, err
	}
	var out []registered
	for _, kv := range resp.Kvs {
		out = append(out, registered{strings.TrimPrefix(string(kv.Key), r.prefix), string(kv.Value), kv.CreateRevision})
	}
	slices.SortFunc(out, func(a, b registered) int { return int(a.created - b.created) })
	return out, resp.Header.Revision, nil
}

func (r *registry) put(ctx context.Context, id, value string) error {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	_, err := r.client.Put(ctx, r.prefix+id, value)
	return err
}

// wait returns the initial cluster once enough members have registered.
func (r *registry) wait(ctx context.Context, own string, revision int64) (string, error) {
	changes := r.client.Watch(ctx, r.prefix, clientv3.WithPrefix(), clientv3.WithRev(revision+1))
	for {
		members, _, err := r.list(ctx)
		if err != nil {
			return "", err
		}
		at := slices.IndexFunc(members, func(m registered) bool { return m.id == own })
		if at >= r.size {
			return "", errClusterFull.WithHint("%d members registered before this member", r.size)
		}
		if len(members) >= r.size {
			var parts []string
			for _, m := range members[:r.size] {
				parts = append(parts, m.value)
			}
			return strings.Join(parts, ","), nil
		}
		r.log.Info("waiting for other members to register", "registered", len(members), "needed", r.size)
		select {
		case <-ctx.Done():
			return "", ctx.Err()
		case w, ok := <-changes:
			if !ok {
				return "", errors.New("the watch on the discovery service was closed")
			}
			if err := w.Err(); err != nil {
				return "", err
			}
		}
	}
}
