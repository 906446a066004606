<?xml version="1.0" encoding="UTF-8"?>
<!-- The libraries of TableToKafka.java. Java runs the file itself, so nothing is built: see README.md. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>dev.trilith</groupId>
  <artifactId>table-to-kafka</artifactId>
  <version>0.1.0</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>dev.trilith</groupId>
      <artifactId>trilith-client</artifactId>
      <version>0.1.0</version>
    </dependency>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka-clients</artifactId>
      <version>4.4.0</version>
    </dependency>
  </dependencies>
</project>
