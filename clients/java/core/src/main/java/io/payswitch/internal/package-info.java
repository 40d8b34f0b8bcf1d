/** What the client shares with its transports. Not for applications: any release may change it. */
package io.payswitch.internal;
