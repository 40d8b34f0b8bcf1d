<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>io.payswitch</groupId>
    <artifactId>payswitch-parent</artifactId>
    <version>0.10.0</version>
  </parent>
  <artifactId>payswitch-client</artifactId>
  <description>The payswitch client and its HTTP transport</description>

  <properties>
    <module.name>io.payswitch</module.name>
  </properties>

  <dependencies>
    <dependency>
      <groupId>com.google.code.gson</groupId>
      <artifactId>gson</artifactId>
      <version>2.15.0</version>
    </dependency>
    <!-- For the tests, and the annotations that it shares with Jackson 2. Not inherited. -->
    <dependency>
      <groupId>tools.jackson.core</groupId>
      <artifactId>jackson-databind</artifactId>
      <version>3.3.1</version>
      <scope>provided</scope>
    </dependency>
  </dependencies>
</project>
