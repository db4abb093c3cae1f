package joining

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/server/member"
	accessstore "holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// uses describes, for messages, the data that users and programs have stored in the cluster of m.
// The result is empty if no user data remains. Data that a single-member cluster writes
// automatically is ignored. The name argument is the member's name.
func uses(m *state.Machine, name string) (found []string, err error) {
	add := func(n int, one, many string) {
		switch {
		case n == 1:
			found = append(found, one)
		case n > 1:
			found = append(found, fmt.Sprintf(many, n))
		}
	}
	add(len(m.Members())-1, "another member", "%d other members")
	store := m.Space(mvcc.SpaceEtcd)
	add(int(store.Keys()), "a key", "%d keys")
	leases, err := store.Leases(m.Engine(), math.MinInt64, 0)
	if err != nil {
		return nil, err
	}
	add(len(leases), "a lease", "%d leases")
	add(len(m.Auth().Users()), "a user", "%d users")
	add(len(m.Auth().Roles()), "a role", "%d roles")
	grants := m.Access()
	add(grants.Len(accessstore.KindSubject), "a subject", "%d subjects")
	add(aclObjects(grants), "an ACL object", "%d ACL objects")
	if err := catalogUses(m, name, add); err != nil {
		return nil, err
	}
	return authorityUses(m, found)
}

// aclObjects counts the ACL objects that users have created.
func aclObjects(v *accessstore.View) (n int) {
	builtin := accessstore.Empty()
	for _, kind := range []accessstore.Kind{accessstore.KindPolicy, accessstore.KindRole, accessstore.KindAuthMethod, accessstore.KindBindingRule, accessstore.KindToken} {
		n += v.Len(kind) - builtin.Len(kind)
	}
	return n
}

// maxUses is the maximum number of items listed in a message.
const maxUses = 10

// authorityUses appends the items in the CA's rows to found, up to maxUses in total. authorityUses
// reads one page at a time, because there can be a million rows.
func authorityUses(m *state.Machine, found []string) ([]string, error) {
	q := mvcc.Query{Limit: 500, NoCount: true}
	for {
		page, err := m.Space(mvcc.SpaceCA).Read(m.Engine(), q)
		if err != nil {
			return nil, err
		}
		for i := range page.KVs {
			use, err := authority.DescribeUse(&page.KVs[i], member.Self.String())
			switch {
			case err != nil:
				return nil, err
			case use == "" || slices.Contains(found, use):
			case len(found) == maxUses:
				return append(found, "more"), nil
			default:
				found = append(found, use)
			}
		}
		if !page.More || len(page.KVs) == 0 {
			return found, nil
		}
		q.Span.Start = append(bytes.Clone(page.KVs[len(page.KVs)-1].Key), 0)
	}
}

// maxCatalogRows is the maximum number of rows that catalogUses reads, because it holds all results
// in memory.
const maxCatalogRows = 10_000

// catalogUses counts the Consul data. catalogUses ignores the member's own node and the consul
// service, which the member registers itself.
func catalogUses(m *state.Machine, name string, add func(n int, one, many string)) error {
	if rows := m.Space(mvcc.SpaceConsulKV).Keys() + m.Space(mvcc.SpaceCatalog).Keys(); rows > maxCatalogRows {
		add(int(rows), "", "%d rows in the Consul KV store and catalog")
		return nil
	}
	look := func(k catalog.Kind, of string) (catalog.Answer, error) {
		return catalog.Read(m.Engine(), m.Space(mvcc.SpaceConsulKV), m.Space(mvcc.SpaceCatalog), catalog.Query{Kind: k, Name: of})
	}
	pairs, err := look(catalog.QueryKeys, "")
	if err != nil {
		return err
	}
	add(len(pairs.Keys), "a Consul KV entry", "%d Consul KV entries")
	nodes, err := look(catalog.QueryNodes, "")
	if err != nil {
		return err
	}
	add(len(slices.DeleteFunc(nodes.Nodes, func(n catalog.Node) bool { return strings.EqualFold(n.Name, name) })), "another node in the catalog", "%d other nodes in the catalog")
	services, err := look(catalog.QueryServiceNames, "")
	if err != nil {
		return err
	}
	delete(services.Names, "consul")
	add(len(services.Names), "a service", "%d services")
	checks, err := look(catalog.QueryChecksInState, "any")
	if err != nil {
		return err
	}
	add(len(slices.DeleteFunc(checks.Checks, func(c catalog.Check) bool { return c.ID == "serfHealth" })), "a health check", "%d health checks")
	sessions, err := look(catalog.QuerySessions, "")
	add(len(sessions.Sessions), "a session", "%d sessions")
	return err
}
