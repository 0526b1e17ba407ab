apiVersion: v2
name: quorate
description: A highly available, Redis-compatible in-memory store, replicated with Raft
type: application
version: 0.8.0
appVersion: "0.8.0"
kubeVersion: ">=1.27.0-0"
keywords: [redis, raft, database, key-value]
annotations:
  licenses: Apache-2.0 OR MIT
