package bootstrap

import (
	"context"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/authn"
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
	secure = secure || d.CACertFile != "" || d.CertFile != "" || !d.InsecureTransport
	e.warnIfInsecure(d, secure)
	if secure {
		if c.TLS, err = authn.OutboundConfig(discoveryTLS(d), e.env); err != nil {
			return nil, err
		}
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
		return "", errServiceDown.WithHint("%v", err)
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
		return nil, 0, errServiceDown.WithHint("%v", err)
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
	switch {
	case err != nil:
		return errServiceDown.WithHint("%v", err)
	case !resp.Succeeded:
		return errDuplicateSelf
	}
	return nil
}

func (r *v3Registry) watch(ctx context.Context, index int64) {
	<-r.client.Watch(ctx, r.members(), clientv3.WithPrefix(), clientv3.WithRev(index+1))
}

func (r *v3Registry) close() { r.client.Close() }

func (r *v3Registry) members() string { return r.prefix + "members/" }
