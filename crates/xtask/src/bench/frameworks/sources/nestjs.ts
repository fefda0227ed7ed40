// A service on NestJS with one JSON route.
import { Controller, Get, Module } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";

@Controller()
class OrderController {
  @Get()
  order(): { id: number; status: string } {
    return { id: 1, status: "open" };
  }
}

@Module({ controllers: [OrderController] })
class AppModule {}

void NestFactory.create(AppModule).then((app) => app.listen(process.env.PORT ?? 3000));
