// Package clusterinit writes the files of a new, secured cluster, and derives a broker's settings
// from its folder.
//
//	broker-N/   settings, certificate and secrets of one broker
//	admin/      a profile for the commands, with the administrator's login
//	authority/  the key that signs certificates; no broker gets it
//
// No file names the path of another folder, so each folder works wherever it is. A crash can leave
// a part of the files; remove them and start again.
package clusterinit
