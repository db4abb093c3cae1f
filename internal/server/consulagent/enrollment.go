package consulagent

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

// An enrolled agent belongs to a cluster of `holdfast server`. The tracker of package hostcert
// renews its certificate and tells it which servers to call; gossip has no say in that.

var (
	errIdentity    = fault.New(fault.Invalid, "the identity directory cannot be used")
	errNoDiscovery = fault.New(fault.Unsupported, "the member runs a release that does not serve enrolled agents").
			WithHint("upgrade all members; see: holdfast upgrade status")
)

// clusterView is what the agent knows about its cluster.
type clusterView struct {
	Cluster string `json:"cluster"`
	pkitypes.Discovery

	trusts string // the key digests of Issuers
	serial string // of the agent's certificate
}

// enrollment is the state of an agent that runs with -identity.
type enrollment struct {
	store   hostcert.Store
	view    atomic.Pointer[clusterView]
	changed chan struct{} // signaled when the view has changed; capacity 1

	learning sync.Mutex // held while the view changes
	stored   []byte     // the content of layout.AgentCluster
}

// openEnrollment loads the identity directory. It does not contact the cluster.
func (a *Agent) openEnrollment(context.Context) error {
	dir := a.config.Consul.Identity
	if dir == "" {
		return nil
	}
	e := &enrollment{store: hostcert.In(dir), changed: make(chan struct{}, 1)}
	a.enrollment = e
	origin, err := hostcert.ReadOrigin(e.store.Origin)
	if err == nil && origin.Authority != "agent" {
		err = fmt.Errorf("%s contains a certificate of the CA %q, which does not issue to agents", dir, origin.Authority)
	}
	if err != nil {
		return errIdentity.WithHint("%v; ask an admin to run `holdfast consul enroll NAME -out DIR`", err)
	}
	view := new(clusterView)
	if a.data != nil { // nil during a validation, which any user may run
		if err := e.store.CheckWritable(); err != nil {
			return errIdentity.WithHint("the agent renews its certificate in %s, so its user must own that directory: %v", dir, err)
		}
		if e.stored, _, err = a.data.Load(layout.AgentCluster); err != nil {
			return err
		}
	}
	if json.Unmarshal(e.stored, view) != nil || view.Cluster != origin.Cluster {
		view = &clusterView{Cluster: origin.Cluster}
	}
	view.Datacenter, view.Domain = cmp.Or(view.Datacenter, origin.Datacenter), cmp.Or(view.Domain, origin.Domain)
	if err := a.checkDatacenter(view); err != nil {
		return err
	}
	issued, err := e.identity(view, a.config.Name)
	if err != nil {
		return fmt.Errorf("-identity: %w", err)
	}
	e.view.Store(view)
	a.rpc, err = authn.New(authn.Config{Side: authn.PeerSide, Issued: issued, DialsOnly: true}, a.authnEnv())
	return err
}

// checkDatacenter returns an error if the configuration names another datacenter than view.
func (a *Agent) checkDatacenter(view *clusterView) error {
	if c := a.config.Consul; c.DatacenterSet && view.Datacenter != "" {
		return config.Site{Datacenter: c.Datacenter}.Match(config.Site{Datacenter: view.Datacenter})
	}
	return nil
}

// site returns the agent's datacenter and DNS domain. An enrolled agent has the names of its
// cluster, but may serve a domain of its own, as in Consul.
func (a *Agent) site() config.Site {
	c := a.config.Consul
	own := config.Site{Datacenter: c.Datacenter, Domain: c.Domain}
	if a.enrollment == nil {
		return own
	}
	view := a.enrollment.view.Load()
	if own.Datacenter = cmp.Or(view.Datacenter, own.Datacenter); !c.DomainSet {
		own.Domain = cmp.Or(view.Domain, own.Domain)
	}
	return own
}

// identity reads the certificate of the node, and completes view. Without issuers in view, the
// result trusts no server.
func (e *enrollment) identity(view *clusterView, node string) (*authn.Issued, error) {
	leaf, key, err := e.store.Pair()
	if err != nil {
		return nil, err
	}
	if leaf.Subject.CommonName != node {
		return nil, fmt.Errorf("%s is for the node %q, but this node is %q", e.store.Cert, leaf.Subject.CommonName, node)
	}
	issued := &authn.Issued{Client: authn.Pair{Key: key}}
	issued.Client.Chain, view.serial = append(issued.Client.Chain, leaf), leaf.SerialNumber.Text(16)
	if view.Issuers == "" {
		return issued, nil
	}
	if issued.Cluster, err = strconv.ParseUint(view.Cluster, 16, 64); err != nil {
		return nil, fmt.Errorf("invalid cluster ID: %w", err)
	}
	issuers, err := certs.ParseCertificates([]byte(view.Issuers))
	var digests []string
	for _, issuer := range issuers {
		issued.Issuers, digests = append(issued.Issuers, authn.Issuer{Certificate: issuer, Role: policy.RoleMember}), append(digests, certs.KeyDigest(issuer))
	}
	view.trusts = strings.Join(digests, ",")
	return issued, err
}

// runTracker follows the cluster and renews the certificate until the agent stops.
func (a *Agent) runTracker() {
	hostcert.NewFollower(a.enrollment.store, a.learn, a.authnEnv(), a.log).Run(a.ctx, func() {})
}

// findFirstView lets an agent that knows no server use a cluster without a leader. The tracker
// accepts only current responses, and replaces this view as soon as it has one.
func (a *Agent) findFirstView() {
	e, retry := a.enrollment, wait.Backoff{First: 500 * time.Millisecond, Limit: measurePeriod}
	for attempt := 0; wait.For(a.ctx, retry.Delay(attempt)) && len(e.servers()) == 0; attempt++ {
		origin, err := hostcert.ReadOrigin(e.store.Origin)
		if err != nil { // the tracker reports it
			continue
		}
		if t := adminclient.AnyTrust(a.ctx, a.authnEnv(), origin); t != nil {
			if err := a.learn(t); err != nil {
				a.log.Debug("failed to use the response of a member", "error", err)
			}
		}
	}
}

// learn starts using a response from the cluster, and the certificate that is in the directory.
func (a *Agent) learn(t *pkitypes.Trust) error {
	if t.Discovery == nil {
		return errNoDiscovery
	}
	e, view := a.enrollment, &clusterView{Cluster: t.Cluster, Discovery: *t.Discovery}
	e.learning.Lock()
	defer e.learning.Unlock()
	previous := e.view.Load()
	if t.Stale && len(previous.Servers) > 0 {
		return nil
	}
	defaults := config.DefaultSite() // an earlier release sends no names
	view.Datacenter, view.Domain = cmp.Or(view.Datacenter, defaults.Datacenter), cmp.Or(view.Domain, defaults.Domain)
	if err := a.checkDatacenter(view); err != nil {
		a.fail(err)
		return err
	}
	issued, err := e.identity(view, a.config.Name)
	if err != nil {
		return err
	}
	if !reflect.DeepEqual(view, previous) {
		if err := a.rpc.Replace(issued); err != nil {
			return err
		}
		e.view.Store(view)
		a.client.Reconnect(func(net.Conn) bool { return true })
		wait.Signal(e.changed)
		if view.serial != previous.serial { // the leader may have withdrawn the node's services
			a.gossiper().Resync()
		}
	}
	text, err := json.Marshal(view)
	if err != nil || bytes.Equal(text, e.stored) {
		return err
	}
	if err = a.data.Store(layout.AgentCluster, text); err == nil {
		e.stored = text
	}
	return err
}

// servers returns the RPC addresses of the members.
func (e *enrollment) servers() (addresses []string) {
	for _, s := range e.view.Load().Servers {
		addresses = append(addresses, s.RPC)
	}
	return addresses
}

// trusts returns the value of agentapi.ClientOptions.Trusts. The receiver may be nil.
func (e *enrollment) trusts() func() string {
	if e == nil {
		return nil
	}
	return func() string { return e.view.Load().trusts }
}

// dialMember connects to the member at an address. The server must prove that it is that member.
func (a *Agent) dialMember(ctx context.Context, dialer *net.Dialer, address string) (net.Conn, error) {
	for _, s := range a.enrollment.view.Load().Servers {
		if s.RPC == address {
			return a.rpc.Dial(ctx, dialer, address, authn.Target{Member: s.ID, Protocols: []string{authn.AgentProtocol}})
		}
	}
	return nil, errors.New("the server is no longer a member of the cluster")
}
