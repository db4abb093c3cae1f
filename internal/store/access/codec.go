package access

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"

	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
)

// ErrMalformed is returned for data that is not the encoding of a change, row or grant.
var ErrMalformed = errors.New("access: malformed encoding")

const rowVersion = 1

// coder encodes or decodes fields, so that each type lists its fields once. It decodes if in is not
// nil. Encoding does not write to the fields.
type coder struct {
	out []byte
	in  *wire.Reader
}

func (c *coder) text(fields ...*string) {
	for _, s := range fields {
		if c.in != nil {
			*s = c.in.Text()
			continue
		}
		c.out = append(binary.AppendUvarint(c.out, uint64(len(*s))), *s...)
	}
}

func (c *coder) unsigned(n *uint64) {
	if c.in != nil {
		*n = c.in.Uvarint()
		return
	}
	c.out = binary.AppendUvarint(c.out, *n)
}

func (c *coder) signed(fields ...*int64) {
	for _, n := range fields {
		if c.in != nil {
			*n = c.in.Varint()
			continue
		}
		c.out = binary.AppendVarint(c.out, *n)
	}
}

func (c *coder) flag(on *bool) {
	switch {
	case c.in != nil:
		*on = c.in.Flags(1) == 1
	case *on:
		c.out = append(c.out, 1)
	default:
		c.out = append(c.out, 0)
	}
}

func enum[T ~uint8](c *coder, v *T) {
	if c.in != nil {
		*v = T(c.in.Byte())
		return
	}
	c.out = append(c.out, byte(*v))
}

// list codes a count and the elements, each of which has at least size bytes.
func list[T any](c *coder, elements *[]T, size int, each func(*coder, *T)) {
	if c.in == nil {
		c.out = binary.AppendUvarint(c.out, uint64(len(*elements)))
	} else if n := c.in.Count(size); n > 0 {
		*elements = make([]T, n)
	}
	for i := range *elements {
		each(c, &(*elements)[i])
	}
}

func (c *coder) texts(s *[]string) { list(c, s, 1, func(c *coder, s *string) { c.text(s) }) }

func (c *coder) links(l *[]Link) { list(c, l, 2, func(c *coder, l *Link) { c.text(&l.ID, &l.Name) }) }

func (c *coder) identities(l *[]Identity) {
	list(c, l, 4, func(c *coder, i *Identity) {
		enum(c, &i.Kind)
		c.text(&i.Template, &i.Name)
		c.texts(&i.Datacenters)
	})
}

func (c *coder) rules(l *[]policy.Rule) { list(c, l, 4, (*coder).rule) }

func (c *coder) rule(r *policy.Rule) {
	enum(c, &r.Space)
	enum(c, &r.Access)
	c.flag(&r.Prefix)
	c.text(&r.Name)
}

func (p *Policy) fields(c *coder) {
	c.text(&p.ID, &p.Name, &p.Description, &p.Source)
	c.rules(&p.Rules)
	c.texts(&p.Datacenters)
}

func (r *Role) fields(c *coder) {
	c.text(&r.ID, &r.Name, &r.Description)
	c.links(&r.Policies)
	c.identities(&r.Identities)
}

func (m *AuthMethod) fields(c *coder) {
	c.text(&m.Name, &m.Type, &m.DisplayName, &m.Description, &m.TokenLocality, &m.Config)
	c.signed(&m.MaxTokenTTL)
}

func (r *BindingRule) fields(c *coder) {
	c.text(&r.ID, &r.Description, &r.AuthMethod, &r.Selector, &r.BindType, &r.BindName, &r.BindVarName)
}

func (t *Token) fields(c *coder) {
	c.text(&t.AccessorID, &t.SecretID, &t.Description, &t.AuthMethod)
	c.links(&t.Policies)
	c.links(&t.Roles)
	c.identities(&t.Identities)
	c.flag(&t.Local)
	c.signed(&t.Created, &t.Expires, &t.LastUsed)
}

func (r *Revocation) fields(c *coder) {
	c.text(&r.AccessorID)
	c.signed(&r.Until)
}

func (s *Subject) fields(c *coder) {
	c.text(&s.Name, &s.Description)
	list(c, &s.Roles, 1, enum[policy.BuiltinRole])
	c.rules(&s.Rules)
	c.signed(&s.Created)
}

func (s *settings) fields(c *coder) {
	c.text(&s.datacenter)
	c.unsigned(&s.bootstrap)
}

// object codes the kind, fields and indexes of an object. Kind 0 stands for nil.
func (c *coder) object(o *Object) {
	var kind Kind
	if *o != nil {
		kind = (*o).Kind()
	}
	if enum(c, &kind); kind == 0 {
		return
	}
	if c.in != nil {
		if *o = Named(kind, ""); *o == nil {
			c.in.Fail()
			return
		}
	}
	(*o).fields(c)
	c.unsigned(&(*o).Meta().CreateIndex)
	c.unsigned(&(*o).Meta().ModifyIndex)
}

func (ch *Change) fields(c *coder) {
	c.text(&ch.Datacenter)
	list(c, &ch.Ops, 3, func(c *coder, op *Op) {
		enum(c, &op.Verb)
		c.unsigned(&op.Index)
		c.object(&op.Object)
	})
}

// AppendChange appends the encoding of ch to b.
func AppendChange(b []byte, ch *Change) []byte {
	c := coder{out: b}
	ch.fields(&c)
	return c.out
}

// DecodeChange decodes the output of AppendChange. The result does not alias b.
func DecodeChange(b []byte) (Change, error) {
	var ch Change
	c := coder{in: &wire.Reader{B: b}}
	if ch.fields(&c); !c.in.Done() {
		return Change{}, ErrMalformed
	}
	return ch, nil
}

// Row is a stored object. A nil Value deletes the row.
type Row struct {
	Key, Value []byte
}

func rowKey(o Object) []byte { return append([]byte{byte(o.Kind())}, o.Key()...) }

func rowValue(o Object) []byte {
	c := coder{out: []byte{rowVersion}}
	c.object(&o)
	return c.out
}

func decodeRow(value []byte) (Object, error) {
	var o Object
	c := coder{in: &wire.Reader{B: value}}
	if c.in.Byte() != rowVersion {
		return nil, ErrMalformed
	}
	if c.object(&o); o == nil || !c.in.Done() {
		return nil, ErrMalformed
	}
	return o, nil
}

// Clone returns a deep copy of o, which the caller may modify.
func Clone[T Object](o T) T {
	c := Named(o.Kind(), "")
	var from coder
	o.fields(&from)
	c.fields(&coder{in: &wire.Reader{B: from.out}})
	*c.Meta() = *o.Meta()
	return c.(T)
}

// Hash returns a digest of the contents of o. It does not cover the indexes or the time of a
// token's last use.
func Hash(o Object) [sha256.Size]byte {
	switch t := o.(type) {
	case *SubjectToken:
		unused := *t
		unused.LastUsed = 0
		o = &unused
	case *Token:
		unused := *t
		unused.LastUsed = 0
		o = &unused
	}
	var c coder
	o.fields(&c)
	return sha256.Sum256(c.out)
}

func (c *coder) grant(expires *int64, rules *[]policy.Rule) {
	c.signed(expires)
	list(c, rules, 5, func(c *coder, r *policy.Rule) {
		c.rule(r)
		c.text(&r.Source)
	})
}

// AppendGrant appends the encoding of a token's grant to b, for an agent that has no state.
func AppendGrant(b []byte, g *policy.Grant) []byte {
	c, rules := coder{out: b}, g.Rules.All()
	c.grant(&g.Expires, &rules)
	return c.out
}

// DecodeGrant decodes the output of AppendGrant.
func DecodeGrant(b []byte) (*policy.Grant, error) {
	var (
		g     policy.Grant
		rules []policy.Rule
	)
	c := coder{in: &wire.Reader{B: b}}
	if c.grant(&g.Expires, &rules); !c.in.Done() || !validRules(rules, true) {
		return nil, ErrMalformed
	}
	g.Rules = policy.NewRules(rules)
	return &g, nil
}
