package console

import (
	"holdfast.dev/holdfast/internal/console/access"
	"holdfast.dev/holdfast/internal/console/certificates"
	"holdfast.dev/holdfast/internal/console/keys"
	"holdfast.dev/holdfast/internal/console/overview"
	"holdfast.dev/holdfast/internal/console/services"
	"holdfast.dev/holdfast/internal/console/usage"
	"holdfast.dev/holdfast/internal/console/web"
)

// allSections returns the sections of `holdfast ui`, in the order of the navigation.
func allSections() []web.Section {
	return []web.Section{overview.New(), usage.New(), keys.New(), services.New(), certificates.New(), access.New()}
}

// agentSections returns the sections that need only the Consul API.
func agentSections() []web.Section {
	return []web.Section{services.New(), keys.NewConsul()}
}
