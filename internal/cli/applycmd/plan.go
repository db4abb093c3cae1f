package applycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/pki/authority"
)

// item is one line of a report, with the lines below it.
type item struct {
	Entry   string   `json:"entry"`
	Action  string   `json:"action,omitempty"`
	Details []string `json:"details,omitempty"`
}

// The actions of steps.
const (
	create = "create"
	update = "update"
	remove = "remove"
)

// report is the result of a run.
type report struct {
	Changed    bool   `json:"changed"`
	Changes    []item `json:"changes"`
	Skipped    []item `json:"skipped"` // differences that only an admin can resolve
	Missing    []item `json:"missing"` // what the file has declared earlier, and still gives access
	Undeclared []item `json:"undeclared"`
}

// A request performs one change.
type request func(context.Context, api.Caller) error

func call[Req, Resp any](route api.Route[Req, Resp], body Req) request {
	return func(ctx context.Context, c api.Caller) error {
		_, err := route.Call(ctx, c, body)
		return err
	}
}

type step struct {
	item
	at    position
	send  request
	needs []string // the entries whose steps, if any, must have succeeded
}

// plan lists the steps that make a state match a file.
type plan struct {
	*state
	accessIndex
	file     *file
	warnings io.Writer

	steps   []step
	skipped []item
	trials  map[string]request       // by entry, the dry run of a step that only a member can validate
	issuers map[string]pkitypes.Info // the CAs after the steps
	kinds   map[string]string        // of the declared subjects
	holders map[[2]string]string     // the active client grants after the steps, by CA and holder
}

// newPlan validates the whole file against s, and returns the errors of all its entries.
func newPlan(f *file, s *state, warnings io.Writer) (*plan, error) {
	p := &plan{state: s, file: f, warnings: warnings, skipped: []item{}, kinds: map[string]string{}, trials: map[string]request{}, issuers: map[string]pkitypes.Info{}}
	p.accessIndex = indexAccess(&s.access)
	for name, ca := range s.cas {
		p.issuers[name] = ca.Info
	}
	p.removeSubjects()
	errs := []error{p.removeGrants()}
	invalid := map[string]bool{}
	for name, e := range sorted(f.CAs) {
		err := p.planCA(name, e)
		errs, invalid[name] = append(errs, err), err != nil
	}
	for name, e := range sorted(f.Subjects) {
		if !e.Absent {
			errs = append(errs, p.planSubject(name, e))
		}
	}
	for name, e := range sorted(f.Grants) {
		if !e.Absent && !invalid[e.CA] {
			errs = append(errs, p.planGrant(name, e))
		}
	}
	errs = append(errs, p.planQuotas())
	if f.Backup != nil {
		errs = append(errs, p.planBackup(*f.Backup))
	}
	if len(p.steps) > 0 {
		errs = append(errs, s.checkLevel(f.name+": changes"))
	}
	return p, errors.Join(errs...)
}

// add appends a step, unless it is an update without a difference or needs a skipped entry.
func (p *plan) add(at position, action string, details []string, send request, needs ...string) {
	switch i := slices.IndexFunc(p.skipped, func(i item) bool { return slices.Contains(needs, i.Entry) }); {
	case action == update && len(details) == 0:
	case i >= 0:
		p.skip(at, "it depends on %s", p.skipped[i].Entry)
	default:
		p.steps = append(p.steps, step{item{at.entry(), action, details}, at, send, needs})
	}
}

// skipWithdrawn skips an entry if it gives something that an admin has withdrawn by hand, and
// reports whether it did. The command restores it.
func (p *plan) skipWithdrawn(at position, gives []string, command string) bool {
	gives = slices.DeleteFunc(gives, func(what string) bool {
		return !p.withdrawn[authority.WithdrawalID(at.entry(), what)]
	})
	if len(gives) > 0 {
		p.skip(at, "the file would restore what an admin withdrew by hand (%s); make the file match `holdfast apply --export`, or restore it with `holdfast %s`", strings.Join(gives, ", "), command)
	}
	return len(gives) > 0
}

func (p *plan) skip(at position, format string, args ...any) {
	p.skipped = append(p.skipped, item{Entry: at.entry(), Details: []string{fmt.Sprintf(format, args...)}})
}

// maxAttempts limits how often a run sends the request of one entry. A request also fails if a run
// on another host has just made the same change; the next plan then no longer has the step.
const maxAttempts = 3

// converge makes the cluster match f or, if check is set, only reports the steps. The report is nil
// if the run has failed before its first step.
func converge(ctx context.Context, c api.Caller, f *file, from source, check bool, warnings io.Writer) (*report, error) {
	var r *report
	failures := map[string][]error{} // one for each attempt, in case the step remains
	for ; ; warnings = io.Discard {
		s, err := readState(ctx, c)
		if err != nil {
			return r, err
		}
		p, err := newPlan(f, s, warnings)
		if err != nil {
			return r, err
		}
		if r == nil && !check {
			if err := p.try(ctx, c); err != nil {
				return nil, err
			}
		}
		if s.declarations == nil {
			fmt.Fprintln(warnings, "note: the member runs an earlier release, so entries that were deleted from the file are listed only as undeclared")
		}

		missing, records := s.compareDeclarations(f, from)
		r = cmp.Or(r, &report{Changes: []item{}})
		r.Skipped, r.Missing = p.skipped, missing
		r.Undeclared = withoutEntries(s.undeclared(f), missing)
		if check {
			for _, t := range p.steps {
				r.record(t.item)
			}
			return r, nil
		}

		// The records precede the steps, so that an interrupted run creates nothing without a record.
		// Their failure must not delay a removal, and the next round writes them again.
		unrecorded := writeDeclarations(ctx, c, records)
		if unrecorded != nil && fault.From(unrecorded).Kind == fault.Denied { // a caller that is no admin cannot create subjects
			fmt.Fprintln(warnings, "note: only an admin's run records which entries the file declares")
			unrecorded = nil
		}
		if again, err := p.perform(ctx, c, r, failures); !again {
			return r, cmp.Or(err, unrecorded)
		}
	}
}

// try performs the dry runs of all steps.
func (p *plan) try(ctx context.Context, c api.Caller) (err error) {
	for _, t := range p.steps {
		if trial := p.trials[t.Entry]; trial != nil {
			err = errors.Join(err, t.at.wrap(trial(ctx, c)))
		}
	}
	return err
}

func (r *report) record(change item) { r.Changed, r.Changes = true, append(r.Changes, change) }

// perform attempts the steps, and reports whether a new plan is needed. A step that fails
// delays only the steps that need it.
func (p *plan) perform(ctx context.Context, c api.Caller, r *report, failures map[string][]error) (again bool, remaining error) {
	pending := map[string]bool{}
	for _, t := range p.steps {
		pending[t.Entry] = true
		if i := slices.IndexFunc(t.needs, func(entry string) bool { return pending[entry] }); i >= 0 {
			remaining = errors.Join(remaining, t.at.errorf("not applied, because it depends on %s", t.needs[i]))
			continue
		}
		if earlier := failures[t.Entry]; len(earlier) == maxAttempts {
			remaining = errors.Join(remaining, t.at.wrap(earlier[maxAttempts-1]))
			continue
		}
		err := t.send(ctx, c)
		if err == nil {
			r.record(t.item)
			delete(pending, t.Entry)
			err = errors.New("the change did not last; check whether another host applies a different file")
		} else if _, down := api.ShowSelf.Call(ctx, c, api.None{}); down != nil {
			return false, cmdutil.WithHint(t.at.wrap(err), "run the command again to complete the changes")
		}
		again, failures[t.Entry] = true, append(failures[t.Entry], err)
	}
	return again, remaining
}
