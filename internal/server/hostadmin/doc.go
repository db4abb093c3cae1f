// Package hostadmin gives the admins of a host access to its member or standby, through the admin
// socket, the client context and the host's admin certificate.
package hostadmin
