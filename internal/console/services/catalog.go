package services

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/console/web"
)

// summary is an element of the response of holdfast/services.
type summary struct {
	tally
	Name, Failing string
	Tags          []string
}

type servicesPage struct {
	listing[summary]
	Seen      visibility
	Tag       string
	Services  tally // counts services instead of instances
	Count     int
	Instances int
	NoHealth  bool // the server cannot summarize the services
}

func listServices(ctx context.Context, r *reader) (web.View, error) {
	all, summarized, err := r.summaries(ctx)
	if err != nil {
		return web.View{}, err
	}
	p := servicesPage{Seen: r.seen, Tag: r.Form.Get("tag"), Count: len(all), NoHealth: !summarized}
	for _, s := range all {
		p.Services.add(s.State())
		p.Instances += s.Total()
	}
	all = slices.DeleteFunc(all, func(s summary) bool {
		return p.Tag != "" && !slices.ContainsFunc(s.Tags, func(tag string) bool { return strings.EqualFold(tag, p.Tag) })
	})
	// Among the failing services, those without a healthy instance come first.
	slices.SortStableFunc(all, func(a, b summary) int { return cmp.Compare(a.rank(), b.rank()) })
	p.listing = list(r.Request, all, summary.State, func(s summary) []string { return append([]string{s.Name}, s.Tags...) })
	return r.live("services", "Services", p), nil
}

func (s summary) rank() int {
	if s.State().Failing() && s.Healthy() == 0 {
		return 0
	}
	return 1
}

// summaries returns all services. If the server runs an earlier release, summarized is false, and
// the services have only names and tags.
func (r *reader) summaries(ctx context.Context) (all []summary, summarized bool, err error) {
	if summarized, err = r.get(ctx, "holdfast/services", nil, &all); err != nil || summarized {
		return all, summarized, err
	}
	var tags map[string][]string
	_, err = r.get(ctx, "catalog/services", nil, &tags)
	for _, name := range slices.Sorted(maps.Keys(tags)) {
		all = append(all, summary{Name: name, Tags: tags[name]})
	}
	return all, false, err
}

// maxFailing is the number of failing checks that the page of a service or a node shows in full.
const maxFailing = 10

type servicePage struct {
	listing[instance]
	Seen        visibility
	Name        string
	Tally       tally
	Failing     []check
	MoreFailing int
}

func showService(ctx context.Context, r *reader) (web.View, error) {
	name, err := required(r.Request, "name")
	if err != nil {
		return web.View{}, err
	}
	var all []instance
	if _, err := r.get(ctx, "health/service/"+consulclient.Escape(name), nil, &all); err != nil {
		return web.View{}, err
	}
	p := servicePage{Seen: r.seen, Name: name, listing: list(r.Request, all, instance.State, instance.texts)}
	listed := map[[2]string]bool{} // the checks of a node belong to each of its instances
	for _, in := range all {
		p.Tally.add(in.State())
		for _, c := range failing(in.Checks) {
			if key := [2]string{in.Node.Node, c.CheckID}; !listed[key] {
				listed[key], p.Failing = true, append(p.Failing, c)
			}
		}
	}
	p.Failing, p.MoreFailing = worstFirst(p.Failing)[:min(len(p.Failing), maxFailing)], max(len(p.Failing)-maxFailing, 0)
	return r.live("service", name, p), nil
}

type instancePage struct {
	instance
	Seen visibility
}

func showInstance(ctx context.Context, r *reader) (web.View, error) {
	name, err := required(r.Request, "node")
	if err != nil {
		return web.View{}, err
	}
	id, err := required(r.Request, "id")
	if err != nil {
		return web.View{}, err
	}
	on, err := r.node(ctx, name)
	if err != nil {
		return web.View{}, err
	}
	at := slices.IndexFunc(on.instances, func(in instance) bool { return sameName(in.Service.ID, id) })
	if at < 0 {
		return web.View{}, r.missing("instance", id, "the instance may have been deregistered; look for its service under Services")
	}
	in := on.instances[at]
	worstFirst(in.Checks)
	return r.live("instance", id, instancePage{in, visibility{Anonymous: r.seen.Anonymous}}), nil
}
