package certificates

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/console/web"
)

// readAuthorities returns the CAs that `holdfast ca list` prints, which excludes the roots.
func readAuthorities(ctx context.Context, r *web.Request) ([]pkitypes.Info, error) {
	all, err := api.ListCAs.Call(ctx, r.Cluster, api.None{})
	return all.Authorities, err
}

// rotation is the data of the template "rotation".
type rotation struct {
	pkitypes.Rotation
	Name    string // of the CA; clusterRoot stands for the root and the built-in issuers
	Listed  bool   // the cluster has listed the certificates that are not renewed
	Problem *web.Problem
}

func readRotation(ctx context.Context, r *web.Request, name string, holders bool) rotation {
	route := api.CARotation.At(name)
	if name == clusterRoot {
		route = api.ClusterRotation
	}
	now, err := route.Call(ctx, r.Cluster, api.RotationQuery{Holders: holders})
	return rotation{Rotation: now, Name: name, Listed: holders, Problem: web.ProblemOf(err)}
}

// Shown reports whether there is anything to say about the rotation.
func (r rotation) Shown() bool { return r.Phase != pkitypes.Idle || r.Problem != nil }

// Args returns the arguments that select the CA in `holdfast rotate`.
func (r rotation) Args() []string {
	if r.Name == clusterRoot {
		return nil
	}
	return []string{r.Name}
}

// Postponed reports whether the next step waits for certificate holders.
func (r rotation) Postponed() bool { return r.WaitsForHolders(time.Now()) }

// Blocked reports whether the next step waits for more than the members.
func (r rotation) Blocked() bool { return r.Postponed() || r.WaitsForClients() || len(r.Below) > 0 }

// authoritiesPage is the data of the template "authorities".
type authoritiesPage struct {
	Rows       []treeRow
	Count      int // of CAs, without their other generations
	Attention  int // number of CAs in a state that an admin must resolve
	Rotations  []rotation
	Filter     string
	From, Next int
}

func authorities(r *web.Request) (web.View, error) {
	ctx, cancel := r.Brief()
	defer cancel()
	all, err := readAuthorities(ctx, r)
	if err != nil {
		return web.View{}, err
	}
	roots, err := readRoots(ctx, r, all)
	if err != nil {
		return web.View{}, err
	}
	rotating := append([]string{clusterRoot}, pkitypes.Rotating(all)...)
	if len(roots) > 1 {
		rotating = append(rotating, servicesRoot)
	}
	p := authoritiesPage{Filter: strings.TrimSpace(r.FormValue("q"))}
	v := web.View{Template: "authorities", Title: "CAs", Data: &p, Refresh: refreshIdle}
	for _, name := range slices.Compact(rotating) {
		if ro := readRotation(ctx, r, name, false); ro.Shown() {
			p.Rotations, v.Refresh = append(p.Rotations, ro), refreshBusy
		}
	}
	rows := tree(append(roots, all...))
	for _, row := range rows {
		if row.Outside || row.Name != baseName(row.Name) {
			continue
		}
		if p.Count++; row.State().Class == "warn" || row.State().Class == "bad" {
			p.Attention++
		}
	}
	rows = filterTree(rows, p.Filter)
	p.From = min(offset(r), len(rows))
	if p.Rows = rows[p.From:]; len(p.Rows) > pageRows {
		p.Rows, p.Next = p.Rows[:pageRows], p.From+pageRows
	}
	return v, nil
}

// readRoots returns the cluster root, and the services roots if there are internal CAs.
func readRoots(ctx context.Context, r *web.Request, all []pkitypes.Info) (roots []pkitypes.Info, err error) {
	names := []string{clusterRoot}
	for _, i := range all {
		if i.Mode == pkitypes.ModeInternal {
			names = append(names, servicesRoot, i.Above)
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if name == "" {
			continue
		}
		i, err := api.ShowCA.At(name).Call(ctx, r.Cluster, api.None{})
		switch {
		case err == nil:
			roots = append(roots, i)
		case !errors.Is(err, pkitypes.ErrNoSuchAuthority): // a rotation may have just retired the root
			return nil, err
		}
	}
	return roots, nil
}

// authorityPage is the data of the template "authority".
type authorityPage struct {
	treeRow
	Encoded  encoded
	Rotation rotation
}

// Rotatable reports whether `holdfast rotate ca` accepts the CA.
func (p authorityPage) Rotatable() bool {
	return p.Mode != pkitypes.ModeExternal && p.Ended == nil && p.Name == baseName(p.Name)
}

func showAuthority(r *web.Request) (web.View, error) {
	name := r.FormValue("name")
	if err := checkName("CA name", name); err != nil {
		return web.View{}, err
	}
	ctx, cancel := r.Brief()
	defer cancel()
	info, err := api.ShowCA.At(name).Call(ctx, r.Cluster, api.None{})
	if err != nil {
		return web.View{}, err
	}
	var p authorityPage
	p.Info = info
	rotated, holders := baseName(p.Name), r.FormValue("holders") != ""
	if p.Mode == pkitypes.ModeRole {
		rotated = clusterRoot
	}
	p.Encoded, p.Rotation = encodedOf(p.Chain), readRotation(ctx, r, rotated, holders)
	v := web.View{Template: "authority", Title: "CA " + p.Name, Data: &p, Refresh: refreshIdle}
	switch {
	case holders: // listing them reads all certificates of the CA, which only the user repeats
		v.Refresh = 0
	case p.Rotation.Shown():
		v.Refresh = refreshBusy
	}
	return v, nil
}
