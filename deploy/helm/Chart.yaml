apiVersion: v2
name: trellis
description: A self-hosted, S3-compatible object store
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.28.0-0"
keywords: [s3, object-storage]
