package restore

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// rotation says how far a CA is rotated.
type rotation struct {
	Generation int
	Phase      pkitypes.Phase
	Since      time.Time
}

// step counts the steps of all rotations: stage, apply, finish.
func (r rotation) step() int {
	switch r.Phase {
	case pkitypes.Staged:
		return 3*r.Generation + 1
	case pkitypes.Applied:
		return 3*r.Generation - 1
	default:
		return 3 * r.Generation
	}
}

// reportRotation names the commands that repeat the later steps of a rotation.
func (c *carry) reportRotation(name, subject, command string, have, after rotation) {
	from, to := have.step(), after.step()
	if after.Since.Before(have.Since) || to == from {
		return
	}
	if to < from {
		if have.Phase == pkitypes.Staged && to == from-1 {
			c.undo("ca-rotation", name, "the rotation of "+subject+" was canceled later, and is staged again", command+" --cancel")
		}
		return
	}
	// The keys of a later rotation are not those of the restored one: one whole rotation after the
	// one under way retires every key that the former cluster has retired.
	to = min(to, (from+2)/3*3+3)
	var commands []string
	for step := from; step < to; step++ {
		commands = append(commands, command+[]string{"", " --apply", " --finish"}[step%3])
	}
	text := "the rotation of " + subject + " continued later: keys that it retired are trusted again"
	if to > (from+2)/3*3 {
		text = subject + " was rotated later: the previous keys are trusted again, and hosts that trust only the later keys or have certificates from them need new ones"
	}
	c.undo("ca-rotation", name, text, commands...)
}

func (c *carry) clusterCARotation(r change) error {
	have, after, err := versions[rotation](c, r)
	if err == nil {
		c.reportRotation("", "the cluster's own CA", "holdfast rotate ca", have, after)
	}
	return err
}

func (c *carry) servicesRotation(r change) error {
	have, after, err := versions[rotation](c, r)
	if err == nil && after.Generation > have.Generation {
		c.undo("ca-rotation", "services", "the services root was rotated later, and the previous key signs again", "holdfast rotate ca services")
	}
	return err
}

// namedCA keeps a CA ended, and reports its other changes.
func (c *carry) namedCA(r change) error {
	name := r.name(1)
	if r.after == nil || strings.Contains(name, ".") { // a previous or the next generation
		return nil
	}
	if c.have(r.key) == nil {
		c.undo("ca", name, fmt.Sprintf("the CA %q was created later and is gone: import its export or create it again", name))
		return nil
	}
	type record struct {
		Ended    fields
		Policy   fields
		Rotation rotation
	}
	have, after, err := versions[record](c, r)
	var before record
	if err = errors.Join(err, decode(r.before, &before)); err != nil {
		return err
	}
	c.reportRotation(name, fmt.Sprintf("the CA %q", name), "holdfast rotate ca "+name, have.Rotation, after.Rotation)
	policy := func(of record) fields { // an ended CA keeps its profiles elsewhere
		p := maps.Clone(of.Policy)
		if of.Ended != nil && p != nil {
			p["profiles"] = of.Ended["profiles"]
		}
		return p
	}
	same := func(a, b record) bool {
		return maps.EqualFunc(policy(a), policy(b), func(x, y json.RawMessage) bool { return bytes.Equal(x, y) })
	}
	if !same(after, before) && !same(after, have) {
		c.undo("ca-policy", name, fmt.Sprintf("the policy of the CA %q was changed later, and is the previous one again", name), "holdfast ca policy "+name)
	}
	if after.Ended == nil || before.Ended != nil || have.Ended != nil || !c.revoke(topic{"ended-ca", "ended CAs"}, name) {
		return nil
	}
	if have.Policy == nil {
		return errors.New("the CA has no policy")
	}
	after.Ended["profiles"], have.Policy["profiles"] = have.Policy["profiles"], json.RawMessage("[]")
	changed := fields{}
	if changed["ended"], err = json.Marshal(after.Ended); err != nil {
		return err
	}
	if changed["policy"], err = json.Marshal(have.Policy); err != nil {
		return err
	}
	if next := r.key + ".next"; c.have(next) != nil { // it would issue again once it is applied
		err = c.set(next, changed)
	}
	return errors.Join(err, c.set(r.key, changed))
}

// enrollmentSettings reports later settings of ACME or EST.
func (c *carry) enrollmentSettings(r change) error {
	protocol, _, _ := strings.Cut(r.key, "/")
	name := r.key[strings.LastIndex(r.key, "/")+1:]
	if r.after != nil && r.changed() && !bytes.Equal(r.after, c.have(r.key)) && c.have("authority/"+name) != nil {
		text := fmt.Sprintf("the %s settings of the CA %q were changed later, and are the previous ones again", strings.ToUpper(protocol), name)
		c.undo(protocol+"-settings", name, text, "holdfast ca "+protocol+" "+name)
	}
	return nil
}
