apiVersion: v2
name: zkfast
description: An ensemble of zkfast, a server that is compatible with Apache ZooKeeper
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.25.0-0"
keywords: [zookeeper, coordination]
