package bootstrap

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"holdfast.dev/holdfast/internal/base/config"
)

// v3Registry is a registry in the keyspace of another cluster.
type v3Registry struct {
	client  *clientv3.Client
	prefix  string
	timeout time.Duration
}

func (e *etcdDiscovery) openV3(d config.Discovery) (_ registry, err error) {
	c := clientv3.Config{Endpoints: d.Endpoints, DialTimeout: d.DialTimeout, DialKeepAliveTime: d.KeepaliveTime, DialKeepAliveTimeout: d.KeepaliveTimeout}
	c.Username, c.Password = discoveryLogin(d)
	secure := slices.ContainsFunc(d.Endpoints, func(e string) bool { return strings.HasPrefix(e, "https://") || strings.HasPrefix(e, "unixs://") })
	if c.TLS, err = e.clientTLS(d, secure || d.CACertFile != "" || d.CertFile != "" || !d.InsecureTransport); err != nil {
		return nil, err
	}
	client, err := clientv3.New(c)
	if err != nil {
		return nil, err
	}
	return &v3Registry{client: client, prefix: "/_etcd/registry/" + d.Token + "/", timeout: d.RequestTimeout}, nil
}

func (r *v3Registry) size(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	resp, err := r.client.Get(ctx, r.prefix+"_config/size")
	if err != nil {
		return "", v3Error(err)
	}
	if len(resp.Kvs) == 0 {
		return "", errNoSize.WithHint("write the number of initial members to /_etcd/registry/TOKEN/_config/size first")
	}
	return string(resp.Kvs[0].Value), nil
}

func (r *v3Registry) list(ctx context.Context) (entries []registration, index int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	resp, err := r.client.Get(ctx, r.members(), clientv3.WithPrefix())
	if err != nil {
		return nil, 0, v3Error(err)
	}
	for _, kv := range resp.Kvs {
		entries = append(entries, registration{strings.TrimPrefix(string(kv.Key), r.members()), string(kv.Value), kv.CreateRevision})
	}
	return entries, resp.Header.Revision, nil
}

func (r *v3Registry) create(ctx context.Context, id, value string) error {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	key := r.members() + id
	resp, err := r.client.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision(key), "=", 0)).Then(clientv3.OpPut(key, value)).Commit()
	if err == nil && !resp.Succeeded {
		return errDuplicateSelf
	}
	return v3Error(err)
}

func (r *v3Registry) watch(ctx context.Context, index int64) {
	<-r.client.Watch(ctx, r.members(), clientv3.WithPrefix(), clientv3.WithRev(index+1))
}

func (r *v3Registry) close() { r.client.Close() }

func (r *v3Registry) members() string { return r.prefix + "members/" }

// v3Error converts a temporary failure to errServiceDown.
func v3Error(err error) error {
	code := status.Code(err)
	var known rpctypes.EtcdError
	if errors.As(err, &known) {
		code = known.Code()
	}
	if code == codes.Unavailable || errors.Is(err, context.DeadlineExceeded) {
		return errServiceDown.WithHint("%v", err)
	}
	return err
}
