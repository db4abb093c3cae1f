package consulconf

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/consul/agent"
)

// definitions decodes the services and checks, and validates them with a throwaway agent.
func (r *reader) definitions(s *settings, c *config.Config, _ Options) error {
	all := agent.Options{
		Directory: struct{ agent.Directory }{}, Store: discardStore{}, Log: slog.New(slog.DiscardHandler), Now: time.Now, Rand: rand.Reader,
		Scripts: s.scripts, LocalScripts: s.scripts || s.localScripts,
		Secure: func(context.Context, net.Conn, agent.TLSTarget) (net.Conn, error) {
			return nil, errors.New("checks do not run during validation")
		},
	}
	all.Node.Name = c.Name
	for i, m := range s.services {
		def, err := serviceOf(i, m)
		if err != nil {
			return err
		}
		id := cmp.Or(def.ID, def.Name)
		if slices.ContainsFunc(all.Services, func(d agent.ServiceDefinition) bool { return cmp.Or(d.ID, d.Name) == id }) {
			r.warn("", fmt.Sprintf("two services have the id %q: the last definition is used; give each instance on a node a unique id", id))
		}
		all.Services = append(all.Services, def)
	}
	for i, m := range s.checks {
		var def agent.CheckDefinition
		if err := decodeDefinition(m, &def); err != nil {
			return fmt.Errorf("check %s: %w", describeDefinition(i, m), err)
		}
		id := cmp.Or(def.ID, def.CheckID, def.Name)
		if slices.ContainsFunc(all.Checks, func(d agent.CheckDefinition) bool { return cmp.Or(d.ID, d.CheckID, d.Name) == id }) {
			r.warn("", fmt.Sprintf("two checks have the id %q: the last definition is used", id))
		}
		all.Checks = append(all.Checks, def)
	}
	if err := r.adapt(&all, c.Consul); err != nil {
		return err
	}
	_, err := agent.New(all) // validation only: this agent never runs and stores nothing
	return err
}

// describeDefinition identifies a definition in an error message by its position across all files
// and by its name, if any.
func describeDefinition(i int, m map[string]any) string {
	for key, value := range m {
		if name, ok := value.(string); ok && strings.EqualFold(key, "name") {
			return fmt.Sprintf("%d (%q)", i+1, name)
		}
	}
	return strconv.Itoa(i + 1)
}

// discardStore is an agent.Store that discards all data.
type discardStore struct{}

func (discardStore) Load(string) ([]byte, bool, error) { return nil, false, nil }
func (discardStore) Store(string, []byte) error        { return nil }
func (discardStore) Remove(string) error               { return nil }

func decodeDefinition(m map[string]any, into any) error {
	if _, service := into.(*agent.ServiceDefinition); service {
		for key := range m {
			if strings.EqualFold(key, "ai") {
				return errors.New("ai is refused: the roles of AI workloads are not supported in this build; remove the block")
			}
		}
	}

	data, err := json.Marshal(coerce(m, reflect.TypeOf(into).Elem()))
	if err == nil {
		err = json.Unmarshal(data, into)
	}
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && wrong.Field != "" {
		err = fmt.Errorf("%s: wrong type: got %s, expected %s", wrong.Field, wrong.Value, userfile.Expected(wrong.Type))
	}
	return err
}

// completeWeights sets missing weights to their default. The HTTP API would treat a missing weight
// as 0.
func completeWeights(service map[string]any) {
	for key, v := range service {
		weights, ok := v.(map[string]any)
		if !ok || !strings.EqualFold(key, "weights") {
			continue
		}
		for _, name := range []string{"passing", "warning"} {
			if !slices.ContainsFunc(slices.Collect(maps.Keys(weights)), func(k string) bool { return strings.EqualFold(k, name) && weights[k] != nil }) {
				weights[name] = 1
			}
		}
	}
}

// coerce converts between a single value and a one-element list to match the type t. HCL does not
// distinguish between the two forms, and tools that convert HCL to JSON write each block as a list.
func coerce(v any, t reflect.Type) any {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	list, isList := v.([]any)
	switch t.Kind() {
	case reflect.Struct, reflect.Map:
		if isList && len(list) == 1 {
			v = list[0]
		}
		m, ok := v.(map[string]any)
		if !ok {
			return v
		}
		out := make(map[string]any, len(m))
		for k, e := range m {
			out[k] = coerce(e, fieldType(t, k))
		}
		return out
	case reflect.Slice:
		if t.Elem().Kind() == reflect.Uint8 || v == nil { // preserve values that are rejected later
			return v
		}
		if !isList {
			list = []any{v}
		}
		out := make([]any, 0, len(list))
		for _, e := range list {
			out = append(out, coerce(e, t.Elem()))
		}
		return out
	}
	return v
}

// fieldType returns the type of the field or map element that key selects in t, or the empty
// interface type if the key is unknown.
func fieldType(t reflect.Type, key string) reflect.Type {
	if t.Kind() == reflect.Map {
		return t.Elem()
	}
	bare := strings.ReplaceAll(key, "_", "")
	if f, ok := t.FieldByNameFunc(func(name string) bool { return strings.EqualFold(name, bare) }); ok {
		return f.Type
	}
	return reflect.TypeFor[any]()
}
