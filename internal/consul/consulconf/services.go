package consulconf

import (
	"fmt"
	"reflect"
	"slices"

	"holdfast.dev/holdfast/internal/consul/agent"
)

// Services returns the services defined in the given files and directories, for `consul services`.
// The receiving agent validates the definitions.
func Services(paths []string, o Options) (services []agent.ServiceDefinition, warnings []string, err error) {
	r := newReader()
	if err := r.paths(paths, o); err != nil {
		return nil, nil, err
	}
	for i, m := range r.settings.services {
		def, err := serviceOf(i, m)
		if err != nil {
			return nil, nil, err
		}
		services = append(services, def)
	}
	seen := map[string]bool{}
	for i := range slices.Backward(services) {
		if services[i].Token != "" {
			r.warn("", "token has no effect in a service that is registered with this command: the command's token is used")
			services[i].Token = ""
		}
		r.adaptService(&services[i], seen)
	}
	if len(services) == 0 {
		r.warn("", "the files define no services")
	}
	if len(r.settings.checks) > 0 {
		r.warn("", "checks outside a service are skipped: move them into the service definition")
	}
	return services, r.warnings, nil
}

// serviceOf decodes the service definition at index i.
func serviceOf(i int, m map[string]any) (def agent.ServiceDefinition, err error) {
	m, _ = coerce(m, reflect.TypeOf(def)).(map[string]any)
	completeWeights(m)
	if err := decodeDefinition(m, &def); err != nil {
		return def, fmt.Errorf("service %s: %w", describeDefinition(i, m), err)
	}
	return def, nil
}
