package failover

import (
	"context"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/hostadmin"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
)

// RemoteCluster describes how to reach another cluster that has the same data: either the cluster
// that a standby follows, or a cluster that this cluster replaced in a failover and must make
// read-only.
type RemoteCluster struct {
	Cluster   uint64    `json:"cluster,omitempty"` // 0 if not yet known
	Endpoints []string  `json:"endpoints"`         // as specified by an admin
	Members   []string  `json:"members,omitempty"` // client URLs that the cluster has reported
	CAFile    string    `json:"caFile,omitempty"`
	CertFile  string    `json:"certFile,omitempty"`
	KeyFile   string    `json:"keyFile,omitempty"`
	Since     time.Time `json:"since"`
	Covered   time.Time `json:"covered,omitzero"`  // the failover preserved all writes up to this time
	Rival     string    `json:"rival,omitempty"`   // another cluster that also took over from it
	Refusal   string    `json:"refusal,omitempty"` // why it is reachable but still writable
	// Failover identifies the unplanned failover from this cluster. The successor's cluster ID is
	// not enough, because a standby whose disk was reverted fails over with the same ID again.
	Failover string `json:"failover,omitempty"`
	// Dismissed marks a successor that was unreachable when this cluster was made writable again.
	Dismissed bool `json:"dismissed,omitempty"`

	// During a failback, Left is the cluster of the member that the standby replaced, and
	// Siblings are the client URLs of that cluster's members.
	Left     uint64   `json:"left,omitempty"`
	Siblings []string `json:"siblings,omitempty"`
	// Abandoned names the successor that this host has abandoned, until the cluster has been told.
	Abandoned string `json:"abandoned,omitempty"`

	// Key is the PEM key to use instead of KeyFile. It must not be encoded, because a RemoteCluster
	// can become part of the replicated state.
	Key  string                     `json:"-"`
	host *admintypes.HostCredential // if not nil, replaces all files
}

// ErrSucceeded means that another cluster has taken over from the followed cluster.
var ErrSucceeded = core.ErrAlreadyFailedOver

// ErrReopening means that the cluster responded, but may not stay read-only.
var ErrReopening = core.ErrReopening

// ErrOtherCluster means that a member of a different cluster responded at an address.
var ErrOtherCluster = core.ErrOtherCluster

// Addresses returns Endpoints, followed by any URLs in Members that are not among them.
func (f *RemoteCluster) Addresses() []string {
	all := slices.Clone(f.Endpoints)
	for _, m := range f.Members {
		if !slices.Contains(all, m) {
			all = append(all, m)
		}
	}
	return all
}

// Client returns a client for the cluster.
func (f *RemoteCluster) Client(env member.Env) *adminclient.Client {
	return adminclient.New(adminclient.Options{Endpoints: f.Addresses(), TLS: f.tls(), Env: env.Authn()})
}

// Withdraw gives up a failover from the cluster. Apart from lookups, it takes at most WithdrawWait,
// even if ctx is canceled.
func (f *RemoteCluster) Withdraw(ctx context.Context, env member.Env, r admintypes.ReadOnlyChange) error {
	ctx, cancel := wait.WithTimeout(context.WithoutCancel(ctx), WithdrawWait, f.Addresses()...)
	defer cancel()
	r.Cluster = f.Cluster
	return f.Client(env).WithdrawFailover(ctx, r)
}

// At returns a copy of f that has the same credentials but uses only the given endpoints.
func (f *RemoteCluster) At(endpoints ...string) *RemoteCluster {
	at := *f
	at.Endpoints, at.Members = endpoints, nil
	return &at
}

// Successor returns a copy of f that points to the cluster which a read-only cluster names as its
// successor. The copy has no addresses if name is not in the format of successorName.
func (f *RemoteCluster) Successor(name string) *RemoteCluster {
	named := ParseSuccessor(name)
	at := f.At(named.Endpoints...)
	at.Cluster = named.Cluster
	return at
}

// ParseSuccessor is like RemoteCluster.Successor, but the result has no credentials.
func ParseSuccessor(name string) *RemoteCluster {
	urls, id, _ := strings.Cut(name, " (cluster ")
	cluster, err := strconv.ParseUint(strings.TrimSuffix(id, ")"), 16, 64)
	if err != nil {
		return &RemoteCluster{}
	}
	return &RemoteCluster{Cluster: cluster, Endpoints: strings.FieldsFunc(urls, func(c rune) bool { return c == ',' })}
}

// successorName formats the address and ID of a successor cluster. The ID is needed because two
// hosts can have the same address.
func successorName(at string, cluster uint64) string {
	return at + " (cluster " + admintypes.HexID(cluster) + ")"
}

func ownName(c *config.Config, cluster uint64) string {
	return successorName(c.Advertise.Client.String(), cluster)
}

// locateTimeout is how long Locate waits for a response. The timeout includes the time that a
// status request spends waiting for members that are down.
const locateTimeout = 5 * time.Second

var errDifferentCluster = fault.New(fault.Unavailable, "a different cluster is running at that address")

// Locate queries all addresses concurrently. Locate returns the first status that match accepts and
// the address that sent it. If there is no match and TLS authentication failed with a server that
// did respond, the error is of kind fault.Denied.
func (f *RemoteCluster) Locate(ctx context.Context, env member.Env, match func(*admintypes.Status) bool) (*admintypes.Status, string, error) {
	ctx, cancel := wait.WithTimeout(ctx, locateTimeout, f.Addresses()...)
	defer cancel()
	type answer struct {
		status  admintypes.Status
		address string
		err     error
	}
	addresses := f.Addresses()
	answers := make(chan answer, len(addresses))
	for _, address := range addresses {
		go func() {
			a := answer{address: address}
			a.status, a.err = f.At(address).Client(env).Status(ctx)
			answers <- a
		}()
	}
	var err error = errDifferentCluster
	for range addresses {
		switch a := <-answers; {
		case a.err == nil && match(&a.status):
			return &a.status, a.address, nil
		case a.err != nil && fault.From(err).Kind != fault.Denied:
			err = a.err
		}
	}
	return nil, "", err
}

// Is reports whether s comes from the cluster that f describes. If the ID is not yet known, any
// cluster matches.
func (f *RemoteCluster) Is(s *admintypes.Status) bool {
	return f.Cluster == 0 || s.Cluster == admintypes.HexID(f.Cluster)
}

// Unanswered reports whether err leaves the outcome unknown, because no member was reachable or
// there is no quorum.
func Unanswered(err error) bool {
	var refusal *fault.Error
	return !errors.As(err, &refusal) || refusal.Kind == fault.Unavailable
}

// Refused reports whether err shows that the cluster is running and rejected a request. A server
// with an unknown root CA is ignored, because that server could belong to any cluster.
func Refused(err error) bool {
	return !Unanswered(err) && !errors.As(err, new(x509.UnknownAuthorityError))
}

func (f *RemoteCluster) tls() authn.Outbound {
	if h := f.host; h != nil {
		return authn.Outbound{Cert: h.Cert, Key: h.Key, CAs: []byte(h.CA)}
	}
	return authn.Outbound{CertFile: f.CertFile, KeyFile: f.KeyFile, Key: f.Key, CAFile: f.CAFile}
}

// checkFiles returns an error if the CA, the certificate or its key cannot be used.
func (f *RemoteCluster) checkFiles(env member.Env) error {
	_, err := authn.OutboundConfig(f.tls(), env.Authn())
	return err
}

// credential returns the CA bundle, certificate and key that f uses.
func (f *RemoteCluster) credential() (*admintypes.HostCredential, error) {
	if f.host != nil {
		return f.host, nil
	}
	return hostadmin.ReadCredential(f.CAFile, f.CertFile, f.KeyFile, f.Key)
}

// UseCredential makes f use c instead of files.
func (f *RemoteCluster) UseCredential(c *admintypes.HostCredential) { f.host = c }

// CopyCertificates writes the CA bundle and the certificate to dir, and makes f refer to the copies.
// The key stays in memory, because a standby stores it in its encrypted data directory.
func (f *RemoteCluster) CopyCertificates(dir string) error {
	c, err := f.credential()
	if err != nil {
		return err
	}
	f.host, f.Key, f.KeyFile = nil, c.Key, ""
	f.UseCertificatesIn(dir)
	return errors.Join(os.WriteFile(f.CAFile, []byte(c.CA), 0o600), os.WriteFile(f.CertFile, []byte(c.Cert), 0o600))
}

// UseCertificatesIn makes f refer to the files that CopyCertificates has written to dir.
func (f *RemoteCluster) UseCertificatesIn(dir string) {
	f.CAFile, f.CertFile = filepath.Join(dir, "ca.pem"), filepath.Join(dir, "cert.pem")
}
