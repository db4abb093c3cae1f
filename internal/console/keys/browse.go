package keys

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/console/web"
	"holdfast.dev/holdfast/internal/security/policy"
)

const (
	// maxDescent limits how many folders with a single subfolder are passed at once.
	maxDescent = 8
	// fewFolders is the number of folders up to which a page shows their paths through such folders.
	fewFolders = 12
)

// row is a key or a folder in a table.
type row struct {
	child
	Label    string
	Loaded   bool // the following fields are set
	Modified int64
	Size     int
	Held     bool // by a lease or a lock
	Preview  preview
}

func rowOf(e entry) row {
	return row{
		Name: e.Key, Label: e.Key, Loaded: true, Modified: e.Modified, Size: len(e.Value),
		Held: e.Lease != 0 || e.Session != "", Preview: previewOf(e),
	}
}

type browsePage struct {
	place
	extent
	Filter, From string
	Listed       place // the prefix together with the filter
	Asked        place // the folder in the address, whose deleted keys may lie above the listed folder
	Rows         []row
	Denied       bool
	Readable     []grant
}

func (k *keyspace) browse(r *web.Request) (web.View, error) {
	ctx, cancel := r.Brief()
	defer cancel()
	s, p := k.open(r), browsePage{place: k.prefixOf(r), Filter: r.Form.Get("q"), From: r.Form.Get("from")}
	p.Asked = p.place
	p.Listed = p.narrow(p.Filter)
	var err error
	if p.Filter == "" && p.From == "" {
		p.Name, err = descend(ctx, s, p.Name)
		p.Listed.Name = p.Name
	}

	// Consul lists a partly readable folder, but its deleted keys need permission for the whole folder.
	readAsked := policy.Question{Verb: policy.Read, Space: policy.Key, Scope: policy.EveryName, Name: p.Asked.Name}
	if !k.Etcd && p.Name != p.Asked.Name && !r.May(readAsked) {
		p.Asked = p.place
	}

	var l listing
	if err == nil {
		l, err = s.list(ctx, span{prefix: p.Listed.Name, from: p.From, limit: pageRows})
	}
	if p.Denied = errors.Is(err, rpctypes.ErrPermissionDenied) || err != nil && strings.Contains(err.Error(), "'key:list'"); p.Denied {
		if k.Etcd {
			p.Readable = readable(ctx, r)
		}
		return web.View{Template: "browse", Data: p, Title: p.title("")}, nil
	}
	if err != nil {
		return web.View{}, err
	}
	p.extent = l.extent
	if p.Rows, err = rowsOf(ctx, s, p.Listed.Name, l); err != nil {
		return web.View{}, err
	}
	// Each folder can cost a request, so a page with many folders is refreshed less often.
	refresh := 10 * time.Second
	for i := range p.Rows {
		row := &p.Rows[i]
		if row.Label = strings.TrimPrefix(row.Name, p.Name); row.Folder {
			refresh += time.Second
		}
	}
	if l.Unpaged {
		refresh = 0
	}
	return web.View{Template: "browse", Data: p, Title: p.title(""), Refresh: refresh}, nil
}

// descend returns the deepest folder that contains all keys with the prefix.
func descend(ctx context.Context, s store, prefix string) (string, error) {
	for range maxDescent {
		l, err := s.list(ctx, span{prefix: prefix, limit: 1})
		if err != nil || len(l.children) == 0 || !l.children[0].Folder || l.Next != "" {
			return prefix, err
		}
		prefix = l.children[0].Name
	}
	return prefix, nil
}

// rowsOf adds values to the keys of a listing until it has read batchBytes, and extends the names of
// its folders.
func rowsOf(ctx context.Context, s store, prefix string, l listing) (rows []row, err error) {
	folders := 0
	for _, c := range l.children {
		if rows = append(rows, row{child: c}); c.Folder {
			folders++
		}
	}
	for i, size := 0, 0; i < len(rows) && !l.Unpaged; {
		if rows[i].Folder {
			if folders <= fewFolders || rows[i].Name == "/" {
				if rows[i].Name, err = descend(ctx, s, rows[i].Name); err != nil {
					return nil, err
				}
			}
			i++
			continue
		}
		run := rows[i:]
		if n := slices.IndexFunc(run, func(r row) bool { return r.Folder }); n >= 0 {
			run = run[:n]
		}
		if i += len(run); size >= batchBytes {
			continue
		}
		b, err := s.scan(ctx, span{prefix: prefix, from: run[0].Name, limit: len(run), values: true})
		if err != nil && fault.From(err).Kind != fault.Unsupported { // etcd before 3.7 cannot stream
			return nil, err
		}
		for _, e := range b.entries {
			size += len(e.Value)
			if at := slices.IndexFunc(run, func(r row) bool { return r.Name == e.Key }); at >= 0 {
				run[at] = rowOf(e)
			}
		}
	}
	return rows, nil
}

// grant is a prefix or a single key that the user may read.
type grant struct {
	Name   string
	Prefix bool
}

// readable returns the etcd keys and prefixes that the user's rules and roles name. The result only
// helps to navigate, so it omits what cannot be looked up.
func readable(ctx context.Context, r *web.Request) (grants []grant) {
	self, err := api.ShowSelf.Call(ctx, r.Cluster, api.None{})
	if err != nil {
		return nil
	}
	if self.Subject != nil {
		for _, rule := range self.Subject.Rules {
			if rule.Space == "etcd" && rule.Access != "deny" && rule.End == "" {
				grants = append(grants, grant{rule.Name, rule.Prefix})
			}
		}
	} else {
		_ = r.Cluster.Etcd(ctx, func(ctx context.Context, c *clientv3.Client) error {
			grants = roleGrants(ctx, c, self.Name)
			return nil
		})
	}
	slices.SortFunc(grants, func(a, b grant) int { return strings.Compare(a.Name, b.Name) })
	grants = slices.Compact(grants)
	return grants[:min(len(grants), pageRows)]
}

// roleGrants returns the grants of an etcd user, who may always read their own roles.
func roleGrants(ctx context.Context, c *clientv3.Client, name string) (grants []grant) {
	user, err := c.UserGet(ctx, name)
	if err != nil {
		return nil
	}
	for _, name := range user.Roles {
		role, err := c.RoleGet(ctx, name)
		if err != nil {
			continue
		}
		for _, p := range role.Perm {
			key, end := string(p.Key), string(p.RangeEnd)
			if p.PermType != clientv3.PermWrite && (end == "" || end == clientv3.GetPrefixRangeEnd(key)) {
				grants = append(grants, grant{key, end != ""})
			}
		}
	}
	return grants
}
