// Package consultypes defines the JSON of Consul's HTTP API that servers and clients share.
//
// Field order, null values and omitted fields match Consul, and filters refer to the field names.
// Clients also decode the responses of Consul itself into these types.
package consultypes
