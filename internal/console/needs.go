package console

import (
	"context"
	"net/url"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/console/web"
	"holdfast.dev/holdfast/internal/security/policy"
)

// needs says which requests the pages and forms make. Whether a user may make them is the cluster's
// decision.
func needs() web.Needs {
	const (
		read, write      = policy.Read, policy.Write
		one, every, some = policy.OneName, policy.EveryName, policy.SomeName
	)
	n := web.Needs{
		"GET overview":  route(api.Status.Spec),
		"GET overview/": route(api.Status.Spec),
		"GET backups":   route(api.BackupStatus.Spec),
		"GET backups/":  route(api.BackupStatus.Spec),

		"GET usage":           route(api.ShowUsage.Spec),
		"GET usage/":          route(api.ShowUsage.Spec),
		"GET usage/prefixes":  measure,
		"GET usage/prefixes/": measure,

		// A folder that is only partly readable leads to its readable parts.
		"GET keys":       named(read, policy.EtcdKey, some, "prefix"),
		"GET keys/":      keyOrPrefix(read, policy.EtcdKey, every),
		"GET kv":         named(read, policy.Key, some, "prefix"),
		"GET kv/":        named(read, policy.Key, some, "prefix"),
		"GET kv/deleted": named(read, policy.Key, every, "prefix"),

		"GET services":          named(read, policy.Service, some, ""),
		"GET services/service":  named(read, policy.Service, one, "name"),
		"GET services/instance": named(read, policy.Node, one, "node"),
		"GET nodes":             named(read, policy.Node, some, ""),
		"GET nodes/node":        named(read, policy.Node, one, "name"),

		"GET locks":                  anyLock,
		"GET locks/":                 anyLock,
		"GET locks/consul":           named(read, policy.Key, some, ""),
		"GET locks/etcd":             named(read, policy.EtcdKey, some, ""),
		"GET locks/sessions":         named(read, policy.Session, some, ""),
		"GET locks/session":          named(read, policy.Session, some, ""),
		"GET locks/session/destroy":  destroySession,
		"POST locks/session/destroy": destroySession,
		"GET locks/leases":           named(read, policy.EtcdKey, every, ""),
		"GET locks/lease/revoke":     revokeLease,
		"POST locks/lease/revoke":    revokeLease,

		// A revocation depends on the issuer, which its pages know and its address may not.
		"GET certificates":          route(api.ListCertificates.Spec),
		"GET certificates/":         route(api.ListCertificates.Spec),
		"POST certificates/revoke":  route(api.TryRevoke.Spec),
		"GET authorities":           route(api.ListCAs.Spec),
		"GET authorities/":          route(api.ListCAs.Spec),
		"GET access":                nothing, // leads to Your access
		"GET access/self":           nothing,
		"GET access/":               route(api.CheckAccess.Spec),
		"GET access/tokens":         route(api.ListCredentials.Spec),
		"GET access/tokens/":        route(api.ListCredentials.Spec),
		"POST access/tokens/revoke": route(api.ListCredentials.Spec),
		"GET audit":                 route(api.SearchAudit.Spec),
		"GET audit/":                route(api.SearchAudit.Spec),
	}

	for path, space := range map[string]policy.Space{"keys": policy.EtcdKey, "kv": policy.Key} {
		for _, page := range []string{"edit", "edit/", "delete", "restore", "undelete", "folder/delete"} {
			n["GET "+path+"/"+page] = keyOrPrefix(write, space, every)
		}
		n["GET "+path+"/new"] = create(space)
		n["POST "+path+"/"] = keyOrPrefix(write, space, every)

		// The name of a new key is in a field, so the address has at most a part of it. The need of the
		// form's page applies too.
		n["POST "+path+"/edit"] = named(write, space, some, "key")
	}
	return n
}

func all(questions ...policy.Question) web.Requirement { return web.Requirement{All: questions} }

func nothing(*web.Request, url.Values) web.Requirement { return all() }

// route is the need of a page that calls a route of the admin API. If the cluster's mode lacks the
// route, the page says so.
func route(spec *api.Spec) web.Need {
	return func(r *web.Request, _ url.Values) web.Requirement {
		if spec.Modes&r.Mode() == 0 {
			return all()
		}
		return all(r.Do(spec.Permission.Action(r.Mode())))
	}
}

// named is the need of an address that has a name or a prefix in a parameter. Without the parameter,
// the prefix is empty.
func named(verb policy.Verb, space policy.Space, scope policy.Scope, parameter string) web.Need {
	return func(_ *web.Request, query url.Values) web.Requirement {
		return all(policy.Question{Verb: verb, Space: space, Scope: scope, Name: query.Get(parameter)})
	}
}

// keyOrPrefix is the need of an address that names a key, or else a prefix to which scope applies.
func keyOrPrefix(verb policy.Verb, space policy.Space, scope policy.Scope) web.Need {
	return func(r *web.Request, query url.Values) web.Requirement {
		if query.Has("key") {
			return named(verb, space, policy.OneName, "key")(r, query)
		}
		return named(verb, space, scope, "prefix")(r, query)
	}
}

// create is the need of a form whose user completes the prefix to a name.
func create(space policy.Space) web.Need {
	return func(_ *web.Request, query url.Values) (need web.Requirement) {
		name := query.Get("prefix")

		// The second name stands for those that have no rule of their own.
		for _, name := range []string{name, name + "\xff"} {
			need.Any = append(need.Any, policy.Question{Verb: policy.Write, Space: space, Scope: policy.OneName, Name: name})
		}
		return need
	}
}

// keyspaces returns the keyspaces of the cluster, or only the one with the given name.
func keyspaces(r *web.Request, name string) (spaces []policy.Space) {
	if r.Mode() != api.Consul && name != admintypes.KeyspaceConsulKV {
		spaces = append(spaces, policy.EtcdKey)
	}
	if r.Mode() != api.Etcd && name != admintypes.KeyspaceEtcd {
		spaces = append(spaces, policy.Key)
	}
	return spaces
}

func measure(r *web.Request, query url.Values) (need web.Requirement) {
	keyspace, prefix := query.Get("keyspace"), query.Get("prefix")
	if keyspace == "" && prefix == "" {
		return need // The page shows the size of the store, and asks for a prefix.
	}

	for _, space := range keyspaces(r, keyspace) {
		need.Any = append(need.Any, policy.Question{Verb: policy.Read, Space: space, Scope: policy.EveryName, Name: prefix})
	}
	return need
}

func anyLock(r *web.Request, _ url.Values) (need web.Requirement) {
	spaces := keyspaces(r, "")
	if r.Mode() != api.Etcd {
		spaces = append(spaces, policy.Session)
	}

	for _, space := range spaces {
		need.Any = append(need.Any, policy.Question{Verb: policy.Read, Space: space, Scope: policy.SomeName})
	}
	return need
}

// destroySession looks up the session's node, on which the permission depends.
func destroySession(r *web.Request, query url.Values) web.Requirement {
	ctx, cancel := r.Brief()
	defer cancel()

	var found []struct{ Node string }
	_, err := r.Consul.Get(ctx, "/v1/session/info/"+consulclient.Escape(query.Get("id")), nil, &found)
	if err != nil || len(found) == 0 {
		return all()
	}
	return all(policy.Question{Verb: policy.Write, Space: policy.Session, Scope: policy.OneName, Name: found[0].Node})
}

// revokeLease looks up the lease's keys, which a revocation deletes.
func revokeLease(r *web.Request, query url.Values) (need web.Requirement) {
	id, err := strconv.ParseInt(query.Get("id"), 16, 64)
	if err != nil || r.Cluster == nil {
		return need
	}
	ctx, cancel := r.Brief()
	defer cancel()

	// If the lookup fails, the revocation is offered, and reports its own outcome.
	_ = r.Cluster.Etcd(ctx, func(ctx context.Context, c *clientv3.Client) error {
		lease, err := c.TimeToLive(ctx, clientv3.LeaseID(id), clientv3.WithAttachedKeys())
		if err != nil {
			return err
		}
		for _, key := range lease.Keys {
			need.All = append(need.All, policy.Question{Verb: policy.Write, Space: policy.EtcdKey, Scope: policy.OneName, Name: string(key)})
		}
		return nil
	})
	return need
}
